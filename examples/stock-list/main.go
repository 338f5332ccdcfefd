// A stock list that people change on different nodes, with or without a connection between them.
//
// It prints the stock whenever that changes, and reads lines such as "rope -2" or "flares 10".
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	peat "peat.mesh/clients/go"
)

const collection = "stock"

type item struct {
	Count int64 `json:"count"`
}

func main() {
	ctx := context.Background()
	client, err := peat.New(peat.Config{})
	check(err)
	hasSynced, err := client.WaitFirstSync(ctx, 3*time.Second)
	check(err)
	if !hasSynced {
		fmt.Println("This node has not completed its initial sync, so the stock may be incomplete.")
	}
	check(client.SetMergeRules(ctx, collection, map[peat.Field]peat.MergeRule{"count": peat.Counter}))
	// Every start writes the defaults. They never replace what people have counted, even on a new node.
	_, err = client.WriteMany(ctx, []peat.Edit{
		peat.Put(collection, "flares", item{6}, peat.AsDefault()),
		peat.Put(collection, "rope", item{10}, peat.AsDefault()),
	})
	check(err)
	go show(ctx, client)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if err := change(ctx, client, lines.Text()); err != nil {
			fmt.Println(err)
		}
	}
}

// change increments the count, so that changes on different nodes add up. A put would keep only the later one.
func change(ctx context.Context, client *peat.Client, line string) error {
	var name string
	var by int64
	if _, err := fmt.Sscanln(line, &name, &by); err != nil {
		return fmt.Errorf(`%q is no name and number, such as "rope -2"`, line)
	}
	_, err := client.Update(ctx, collection, name, peat.Changes{Increment: map[peat.Field]int64{"count": by}})
	return err
}

func show(ctx context.Context, client *peat.Client) {
	for state, err := range client.View(ctx, collection, peat.Selection{}) {
		check(err)
		line := "Stock:"
		if !state.IsCurrent {
			line = "Stock when the node last answered:"
		}
		for _, document := range state.Documents {
			var found item
			check(document.Decode(&found))
			line += fmt.Sprintf(" %s=%d", document.ID, found.Count)
		}
		fmt.Println(line)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
