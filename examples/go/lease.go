package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
)

var errLost = errors.New("the lease is lost")

// stopTime leaves a fifth of the lease: a tenth for the work to stop, and a tenth for a clock that NTP slows down.
// `sent` is when the request was sent, not when it was answered.
func stopTime(sent time.Time, remaining *durationpb.Duration) time.Time {
	return sent.Add(remaining.AsDuration() * 4 / 5)
}

// keep extends a lease until work returns. If the lease ends, or can't be extended before `stop`, it cancels the
// context of work, waits for it, and returns errLost.
func keep(ctx context.Context, stop time.Time, extend func(context.Context) (time.Time, error),
	work func(context.Context) error) error {
	if time.Now().After(stop) {
		return errLost
	} else if ctx.Err() != nil {
		return ctx.Err()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(time.Until(stop) / 3):
		}
		// Not ctx: cancelled work needs its lease until it has returned.
		extending, cancelExtend := context.WithDeadline(context.Background(), stop)
		next, err := extend(extending)
		cancelExtend()
		if len(done) > 0 {
			return <-done
		} else if err != nil {
			cancel()
			<-done
			return fmt.Errorf("%w: %v", errLost, err)
		}
		stop = next
	}
}

// endLease sends a release, an ack or a nack, also when the program is ending. If that fails, the lease expires.
func endLease(d *daemons, ttl time.Duration, method string, request, answer any) {
	ctx, cancel := context.WithTimeout(context.Background(), ttl)
	defer cancel()
	if _, err := d.call(ctx, ttl/6, method, request, answer); err != nil {
		log.Printf("%s: %v; the lease is left to expire", method, err)
	}
}
