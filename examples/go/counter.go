package main

import (
	"context"
	"time"

	pb "majorityd/v1"
)

// increment adds 1 to a key, and returns the sum. After errUnknown, it may or may not have counted.
func increment(ctx context.Context, d *daemons, key string) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	// Every try has the same request id, so only one of them counts.
	id := numberedID()
	var answer pb.IncrementResponse
	_, err := d.call(ctx, 2*time.Second, "KvService/Increment", &pb.IncrementRequest{Key: key, RequestId: &id}, &answer)
	return answer.Number, err
}
