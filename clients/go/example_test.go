package peat_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	peat "peat.mesh/clients/go"
)

func Example() {
	client, err := peat.New(peat.Config{})
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if _, err := client.Merge(ctx, "sightings", "aurora", map[string]any{"lat": 59.9}); err != nil {
		log.Fatal(err)
	}
	document, err := client.Get(ctx, "sightings", "aurora")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(document.JSON))
	// Output: {"lat":59.9}
}

func ExampleClient_Watch() {
	ctx := context.Background()
	client, err := peat.New(peat.Config{})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := client.Merge(ctx, "ferries", "one", map[string]string{"name": "Aurora"}); err != nil {
		log.Fatal(err)
	}

	for event, err := range client.Watch(ctx, &peat.WatchRequest{Collections: []string{"ferries"}}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(event.Type, event.ID, string(event.JSON))
		if event.Type == peat.SnapshotComplete {
			break // Without this, the loop goes on with every change.
		}
	}
	// Output:
	// upserted one {"name":"Aurora"}
	// snapshot complete
}

func ExampleClient_Update() {
	ctx := context.Background()
	client, err := peat.New(peat.Config{})
	if err != nil {
		log.Fatal(err)
	}

	if ok, err := client.WaitFirstSync(ctx, time.Second); err != nil {
		log.Fatal(err)
	} else if !ok {
		log.Println("this node may lack documents of the mesh")
	}
	if err := client.SetMergeRules(ctx, "stock", map[peat.Field]peat.MergeRule{"count": peat.Counter}); err != nil {
		log.Fatal(err)
	}
	if _, err := client.Put(ctx, "stock", "rope", map[string]int{"count": 10}, peat.AsDefault()); err != nil {
		log.Fatal(err)
	}
	taken := peat.Changes{Increment: map[peat.Field]int64{"count": -2}, Append: map[peat.Field]any{"log": "Ann took two"}}
	if _, err := client.Update(ctx, "stock", "rope", taken); err != nil {
		log.Fatal(err)
	}
	document, err := client.Get(ctx, "stock", "rope")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(document.JSON))
	// Output: {"count":8,"log":["Ann took two"]}
}

func ExampleClient_MergeElement() {
	ctx := context.Background()
	client, err := peat.New(peat.Config{})
	if err != nil {
		log.Fatal(err)
	}

	if err := client.SetMergeRules(ctx, "orders", map[peat.Field]peat.MergeRule{"items": peat.Keyed("sku")}); err != nil {
		log.Fatal(err)
	}
	order := json.RawMessage(`{"items":[{"sku":"rope","count":1},{"sku":"oil","count":2}]}`)
	if _, err := client.Put(ctx, "orders", "42", order); err != nil {
		log.Fatal(err)
	}
	if _, err := client.MergeElement(ctx, "orders", "42", "items", "rope", map[string]int{"count": 3}); err != nil {
		log.Fatal(err)
	}
	if _, err := client.RemoveElement(ctx, "orders", "42", "items", "oil"); err != nil {
		log.Fatal(err)
	}
	document, err := client.Get(ctx, "orders", "42")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(document.JSON))
	// Output: {"items":[{"count":3,"sku":"rope"}]}
}

func ExampleClient_View() {
	ctx := context.Background()
	client, err := peat.New(peat.Config{})
	if err != nil {
		log.Fatal(err)
	}

	type Task struct {
		Title string `json:"title"`
		Deck  int    `json:"deck"`
	}
	edits := []peat.Edit{peat.Put("repairs", "a", Task{"Leak", 2}), peat.Put("repairs", "b", Task{"Mast", 5})}
	if _, err := client.WriteMany(ctx, edits); err != nil {
		log.Fatal(err)
	}
	upper := peat.Selection{Query: peat.Field("deck").Ge(3), OrderBy: "deck", Limit: 10}
	for state, err := range client.View(ctx, "repairs", upper) {
		if err != nil {
			log.Fatal(err)
		}
		for _, document := range state.Documents {
			var task Task
			if err := document.Decode(&task); err != nil {
				log.Fatal(err)
			}
			fmt.Println(task.Title)
		}
		break // Without this, the loop goes on with every new result.
	}
	// Output: Mast
}

func ExampleClient_GetFile() {
	ctx := context.Background()
	client, err := peat.New(peat.Config{})
	if err != nil {
		log.Fatal(err)
	}

	chart := strings.NewReader("depth 12 m")
	if _, err := client.PutFile(ctx, "charts/oslo.txt", chart, peat.PutFileOptions{ContentType: "text/plain"}); err != nil {
		log.Fatal(err)
	}
	report := func(p peat.FileProgress) { fmt.Println(p.State, p.BytesHere, "of", p.Size) }
	if err := client.GetFile(ctx, "charts/oslo.txt", os.Stdout, peat.GetFileOptions{Progress: report}); err != nil {
		log.Fatal(err)
	}
	// Output:
	// here 10 of 10
	// depth 12 m
}

func ExampleAgent_Commands() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	client, err := peat.New(peat.Config{})
	if err != nil {
		log.Fatal(err)
	}

	agent, err := peat.NewAgent(client, "aurora", map[string]string{"site": "north"})
	if err != nil {
		log.Fatal(err)
	}
	if err := agent.Heartbeat(ctx, map[string]string{"version": "1.2.3"}); err != nil {
		log.Fatal(err)
	}
	handlers := map[string]peat.Handler{
		"greet": func(ctx context.Context, command *peat.Command) (any, error) {
			var payload struct{ Name string }
			err := command.Decode(&payload)
			return "Hello " + payload.Name, err
		},
	}
	go func() { log.Println("no more commands:", agent.Commands(ctx, handlers)) }()

	// On another machine of the mesh:
	command := peat.Command{Target: "label:site=north", Type: "greet", Payload: `{"name":"Ann"}`}
	id, err := client.SendCommand(ctx, command, time.Hour)
	if err != nil {
		log.Fatal(err)
	}
	result, err := client.WaitResult(ctx, "aurora", id)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result.State, string(result.Output))
	// Output: COMPLETED "Hello Ann"
}
