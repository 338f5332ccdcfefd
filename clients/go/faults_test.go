package peat_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	peat "peat.mesh/clients/go"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

// Each run sends a command over two hops, and causes a fault while the command or its result is under way.
// PEAT_FAULT_RUNS sets their number.
func TestEachCommandIsExecutedOnceUnderFaults(t *testing.T) {
	t.Parallel()
	runs, err := strconv.Atoi(os.Getenv("PEAT_FAULT_RUNS"))
	if err != nil {
		runs = 25
	}
	hubNode, carrier, site := newNode(t), newNode(t), newNode(t)
	neighbours := map[*node][]*node{hubNode: {carrier}, carrier: {hubNode, site}, site: {carrier}}
	connect := func(n *node) {
		for _, other := range neighbours[n] {
			n.connect(t, other)
		}
	}
	connect(carrier)
	hub, recorder := hubNode.client(t), recorder{t: t}
	stop := recorder.run(site.client(t), "aurora", nil)
	defer func() { stop() }()

	kill := func(n *node) func(peat.Command) {
		return func(peat.Command) { n.kill(); n.start(); connect(n) }
	}
	restartAgent := func(peat.Command) { stop(); stop = recorder.run(site.client(t), "aurora", nil) }
	// The same command is written on both sides of a cut.
	repeat := func(command peat.Command) {
		sidecar := carrier.client(t).Sidecar
		if _, err := sidecar.StopSync(t.Context(), &sidecarv1.StopSyncRequest{}); err != nil {
			t.Fatal(err)
		}
		send(t, hub, command)
		send(t, site.client(t), command)
		if _, err := sidecar.StartSync(t.Context(), &sidecarv1.StartSyncRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	faults := []func(peat.Command){kill(hubNode), kill(carrier), kill(site), restartAgent, repeat}

	random := rand.New(rand.NewPCG(1, 1))
	var wanted []string
	for run := range runs {
		command := peat.Command{ID: fmt.Sprint(run), Target: []string{"aurora", "*"}[run%2], Type: "note"}
		send(t, hub, command)
		// The moment of the fault. An agent claims a command about 50 ms after it has arrived.
		time.Sleep(time.Duration(random.IntN(70_000)) * time.Microsecond)
		faults[random.IntN(len(faults))](command)
		expectResult(t, hub, "aurora", command.ID, peat.Completed, "", "{}")
		wanted = append(wanted, "aurora "+command.ID)
	}
	recorder.has(wanted...)
}
