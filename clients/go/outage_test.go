package peat_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"testing"

	peat "peat.mesh/clients/go"
)

func TestEditsOfBothSidesStay(t *testing.T) {
	check := func(_ any, err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	mesh := exec.Command(cmp.Or(os.Getenv("PEAT_NODE_BINARY"), "peat-node"), "dev", "--nodes=2", "--output=json")
	if mesh.Err != nil {
		t.Skip(mesh.Err)
	}
	input, _ := mesh.StdinPipe()
	output, _ := mesh.StdoutPipe()
	check(nil, mesh.Start())
	defer func() { check(nil, cmp.Or(input.Close(), mesh.Wait())) }()
	var answer struct{ Nodes []string }
	answers := json.NewDecoder(output)
	check(nil, answers.Decode(&answer))
	hub, err := peat.New(peat.Config{Address: answer.Nodes[0]})
	check(nil, err)
	ship, err := peat.New(peat.Config{Address: answer.Nodes[1]})
	check(nil, err)
	links := func(line string) {
		check(fmt.Fprintln(input, line))
		check(nil, answers.Decode(&answer))
	}

	links("cut")
	check(hub.Merge(t.Context(), "orders", "pump", map[string]any{"state": "open"}))
	check(ship.Merge(t.Context(), "orders", "pump", map[string]any{"hours": 2}))
	links("restore")
	order, err := ship.Get(t.Context(), "orders", "pump")
	if check(nil, err); string(order.JSON) != `{"hours":2,"state":"open"}` {
		t.Errorf("the ship has %s", order.JSON)
	}
}
