// Counts its start under the lock "start", then sends the items of the queue "mail" until Ctrl-C. The arguments are the
// addresses of daemons, by default MAJORITYD_ENDPOINT or 127.0.0.1:7480.
//
// Copy the other files, and replace this one. examples/README.md shows how to generate the package majorityd/v1.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	pb "majorityd/v1"
)

const ttl = 30 * time.Second

func main() {
	addresses := os.Args[1:]
	if endpoint := os.Getenv("MAJORITYD_ENDPOINT"); len(addresses) == 0 && endpoint != "" {
		addresses = strings.Split(endpoint, ",")
	} else if len(addresses) == 0 {
		addresses = []string{"127.0.0.1:7480"}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, addresses); ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addresses []string) error {
	d, err := connect(addresses)
	if err != nil {
		return err
	}
	err = withLock(ctx, d, "start", ttl, func(ctx context.Context, token uint64) error {
		starts, err := increment(ctx, d, "starts")
		if err == nil {
			log.Printf("start %d with fencing token %d", starts, token)
		}
		return err
	})
	if err != nil {
		return err
	}
	return workQueue(ctx, d, "mail", ttl, send)
}

// send is the work on one item. It has to return soon after ctx has ended.
func send(ctx context.Context, item *pb.ReservedItem) error {
	if len(item.Payload) == 0 {
		return jobFailure{reason: "no recipient", dead: true}
	} else if string(item.Payload) == "away" {
		return jobFailure{reason: "try later", delay: time.Hour}
	}
	select {
	case <-time.After(100 * time.Millisecond):
		log.Printf("sent to %s", item.Payload)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
