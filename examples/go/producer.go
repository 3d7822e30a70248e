package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "majorityd/v1"
)

var errRemoved = errors.New("ITEM_REMOVED")

// put adds an item to a queue. If the time runs out, the item may or may not be there.
func put(ctx context.Context, d *daemons, queue, text string) error {
	return putAs(ctx, d, queue, text, uniqueID(), "")
}

// putAs does the same with an id of yours, and with a group unless that is empty. It returns errRemoved if
// the id is that of an item that was recently cancelled or purged, or has expired.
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

// removedError tells whether a put has stored nothing because of a removed item. It is not for the answer to a repeat,
// whose earlier try may have stored that item.
func removedError(answer any) error {
	puts, _ := answer.(*pb.PutResponse)
	for _, result := range puts.GetResults() {
		if put := result.GetPut(); put != nil && put.Ending != nil && *put.Ending != pb.ItemEnding_ITEM_ENDING_ACKED {
			return fmt.Errorf("%w: nothing was put, because item %q was removed: use another id", errRemoved, put.Id)
		}
	}
	return nil
}
