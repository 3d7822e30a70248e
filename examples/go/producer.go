package main

import (
	"context"
	"time"

	pb "majorityd/v1"
)

// put adds an item to a queue. If the time runs out, the item may or may not be there.
func put(ctx context.Context, d *daemons, queue, text string) error {
	return putAs(ctx, d, queue, text, uniqueID(), "")
}

// putAs does the same with an id of yours, and with a group unless that is empty.
func putAs(ctx context.Context, d *daemons, queue, text, id, group string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	// Every try has the same item id, so only one of them puts it.
	items := []*pb.NewItem{{Id: &id, Content: &pb.NewItem_Text{Text: text}}}
	if group != "" {
		items[0].Group = &group
	}
	request := &pb.PutRequest{Queue: queue, Items: items}
	_, err := d.call(ctx, 2*time.Second, "QueueService/Put", request, &pb.PutResponse{})
	return err
}
