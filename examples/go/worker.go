package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "majorityd/v1"
)

// jobFailure is the error of an item that can never succeed, or that needs a delay until its next attempt.
// All readers of the queue see its reason. Of any other error, they see only the type: a message can have secrets.
type jobFailure struct {
	reason string
	dead   bool
	delay  time.Duration
}

func (failure jobFailure) Error() string { return failure.reason }

// workQueue calls work for one item after the other, until ctx ends or a daemon refuses to give items. If work returns
// an error, the item is delivered again. If its lease is lost, the context of work is cancelled.
//
// To stop gracefully, cancel ctx and wait for this function. If work then returns an error, its item uses no attempt.
func workQueue(ctx context.Context, d *daemons, queue string, ttl time.Duration,
	work func(context.Context, *pb.ReservedItem) error) error {
	wait := 2 * time.Second // a stop waits for the answer
	if wait > ttl/3 {
		wait = ttl / 3
	}
	request := &pb.ReserveRequest{Queue: queue, LeaseTtl: durationpb.New(ttl), WaitTimeout: durationpb.New(wait)}
	host, _ := os.Hostname()
	request.Consumer = fmt.Sprintf("%s:%d", host, os.Getpid())
	for ctx.Err() == nil {
		var reserved pb.ReserveResponse
		sent, err := d.call(ctx, ttl/2, "QueueService/Reserve", request, &reserved)
		if err != nil {
			return err
		} else if len(reserved.Items) == 0 {
			continue
		}
		item := reserved.Items[0]
		leases := []*pb.ItemLease{{Id: item.Id, LeaseId: item.LeaseId}}
		extend := func(ctx context.Context) (time.Time, error) {
			var answer pb.QueueServiceExtendResponse
			request := &pb.QueueServiceExtendRequest{Queue: queue, Leases: leases}
			sent, err := d.call(ctx, ttl/6, "QueueService/Extend", request, &answer)
			if err != nil {
				return sent, err
			} else if extended := answer.Results[0].GetExtended(); extended != nil {
				return stopTime(sent, extended.Remaining), nil
			}
			return sent, errors.New(answer.Results[0].GetEnded().String())
		}
		workItem := func(ctx context.Context) error { return work(ctx, item) }
		if err := keep(ctx, stopTime(sent, item.Remaining), extend, workItem); err != nil {
			log.Printf("item %q failed: %+v", item.Id, err)
			failure := jobFailure{reason: fmt.Sprintf("%T", err)}
			errors.As(err, &failure)
			reason := strings.ToValidUTF8(fmt.Sprintf("%.250s", failure.reason), "?")
			items := []*pb.ItemNack{{Id: item.Id, LeaseId: item.LeaseId, Reason: reason, Dead: failure.dead,
				Details: "The error is in the log of the worker " + request.Consumer, WithoutAttempt: ctx.Err() != nil}}
			if items[0].WithoutAttempt || failure.delay > 0 {
				items[0].Delay = durationpb.New(failure.delay)
			}
			endLease(d, ttl, "QueueService/Nack", &pb.NackRequest{Queue: queue, Items: items}, &pb.NackResponse{})
		} else {
			endLease(d, ttl, "QueueService/Ack", &pb.AckRequest{Queue: queue, Leases: leases}, &pb.AckResponse{})
		}
	}
	return ctx.Err()
}
