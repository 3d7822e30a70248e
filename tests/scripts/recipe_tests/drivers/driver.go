// Takes the place of examples/go/main.go. See ../clients.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	pb "majorityd/v1"
)

var running, _ = signal.NotifyContext(context.Background(), syscall.SIGTERM)

func work(ctx context.Context, token uint64) error {
	for {
		fmt.Println(os.Getenv("ACTOR"), token, "step")
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			if running.Err() == nil {
				return ctx.Err()
			}
			ctx = context.Background()
		}
		if _, err := os.Stat("abort"); err == nil {
			return errors.New("aborted")
		}
		if _, err := os.Stat("finish"); err == nil {
			fmt.Println(os.Getenv("ACTOR"), token, "done")
			return nil
		}
	}
}

func main() {
	ctx, name := running, os.Args[2]
	ttl, _ := time.ParseDuration(os.Getenv("TTL") + "s")
	d, err := connect(strings.Split(os.Getenv("MAJORITYD_ADDRESS"), ","))
	if err != nil {
		log.Fatal(err)
	}
	switch os.Args[1] {
	case "lock":
		err = withLock(ctx, d, name, ttl, work)
	case "worker":
		err = workQueue(ctx, d, name, ttl, func(ctx context.Context, item *pb.ReservedItem) error {
			return work(ctx, item.FencingToken)
		})
	case "producer":
		err = put(ctx, d, name, "text")
	case "batch":
		if err = putAs(ctx, d, name, "text", "own", "ann"); err == nil {
			request := &pb.CancelRequest{Queue: name, Ids: []string{"own", "x", "y"}}
			_, err = d.call(ctx, ttl, "QueueService/Cancel", request, &pb.CancelResponse{})
		}
	case "careless":
		_, err = d.call(ctx, ttl, "KvService/Increment", &pb.IncrementRequest{Key: name}, &pb.IncrementResponse{})
	case "counter":
		var sum int64
		sum, err = increment(ctx, d, name)
		fmt.Println(sum)
	}
	if err != nil {
		log.Fatal(err)
	}
}
