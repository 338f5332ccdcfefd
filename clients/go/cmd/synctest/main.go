// Command synctest checks that documents replicate between two nodes, in both directions.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	peat "peat.mesh/clients/go"
	"peat.mesh/clients/go/internal/program"
)

const collection = "synctest"

func main() {
	program.Main("[FLAGS] ADDRESS ADDRESS\n\nChecks that documents replicate between two nodes, in both directions.", 2, func(ctx context.Context, addresses []string) error {
		var clients [2]*peat.Client
		for i, address := range addresses {
			var err error
			if clients[i], err = peat.New(peat.Config{Address: address}); err != nil {
				return err
			}
		}
		for from, to := range []int{1, 0} {
			started := time.Now()
			if err := cross(ctx, clients[from], clients[to]); err != nil {
				return fmt.Errorf("from %s to %s: %w", addresses[from], addresses[to], err)
			}
			fmt.Printf("from %s to %s: ok in %v\n", addresses[from], addresses[to], time.Since(started).Round(time.Millisecond))
		}
		return nil
	})
}

// cross writes and deletes a document on one node, and waits for both on the other.
func cross(ctx context.Context, from, to *peat.Client) error {
	id := rand.Text()
	// If the test fails, nobody deletes the document.
	if _, err := from.Put(ctx, collection, id, struct{}{}, peat.TTL(time.Hour)); err != nil {
		return err
	}
	for event, err := range to.Watch(ctx, &peat.WatchRequest{Collections: []string{collection}}) {
		switch {
		case err != nil:
			return err
		case event.ID != id:
		case event.Type == peat.Deleted:
			return nil
		default:
			if err := from.Delete(ctx, collection, id); err != nil {
				return err
			}
		}
	}
	return nil
}
