package peat_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	peat "peat.mesh/clients/go"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

// recorder runs agents and records the commands that they execute.
type recorder struct {
	t        *testing.T
	mutex    sync.Mutex
	executed []string
}

// run starts an agent that knows commands of the types note and fail. The function that it returns stops the agent.
func (r *recorder) run(client *peat.Client, name string, labels map[string]string) (stop func()) {
	r.t.Helper()
	note := func(_ context.Context, command *peat.Command) (any, error) {
		r.mutex.Lock()
		defer r.mutex.Unlock()
		r.executed = append(r.executed, name+" "+command.ID)
		var payload any
		err := command.Decode(&payload)
		return payload, err
	}
	fail := func(context.Context, *peat.Command) (any, error) { return nil, errors.New("on purpose") }
	ctx, cancel := context.WithCancel(r.t.Context())
	ended := make(chan error)
	agent := newAgent(r.t, client, name, labels)
	go func() { ended <- agent.Commands(ctx, map[string]peat.Handler{"note": note, "fail": fail}) }()
	return func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			r.t.Error(err)
		}
	}
}

// has compares the executed commands, in the order of execution.
func (r *recorder) has(wanted ...string) {
	r.t.Helper()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if !slices.Equal(r.executed, wanted) {
		r.t.Errorf("executed %q, expected %q", r.executed, wanted)
	}
}

func send(t *testing.T, client *peat.Client, command peat.Command) string {
	t.Helper()
	id, err := client.SendCommand(t.Context(), command, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// expectResult waits for a command to end.
func expectResult(t *testing.T, client *peat.Client, agent, id string, state peat.State, reason, output string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	result, err := client.WaitResult(ctx, agent, id)
	if err != nil {
		t.Fatal(err)
	}
	if result.State != state || result.Reason != reason || string(result.Output) != output {
		t.Errorf("%s on %s: %+v, output %s", id, agent, result, result.Output)
	}
}

func TestCommandOfAHubReachesAnAgentAndItsResultReturns(t *testing.T) {
	t.Parallel()
	hubNode, agentNode := newNode(t), newNode(t)
	agentNode.connect(t, hubNode)
	hub, recorder := hubNode.client(t), recorder{t: t}
	defer recorder.run(agentNode.client(t), "aurora", map[string]string{"site": "north"})()
	for _, target := range []string{"aurora", "*", "label:site=north"} {
		id := send(t, hub, peat.Command{Target: target, Type: "note", Payload: `{"n":9223372036854775807}`})
		expectResult(t, hub, "aurora", id, peat.Completed, "", `{"n":9223372036854775807}`)
	}
	id := send(t, hub, peat.Command{Target: "aurora", Type: "fail"})
	expectResult(t, hub, "aurora", id, peat.Failed, "on purpose", "")
	waitFor(t, "the status of the command", func() bool {
		document, err := hub.Get(t.Context(), "commands", id)
		command := &peat.Command{}
		return err == nil && document.Decode(command) == nil && command.Status == sidecarv1.CommandStatus_COMMAND_STATUS_FAILED
	})
	if err := hub.Delete(t.Context(), "commands", id); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the result to be deleted", func() bool {
		_, err := hub.Result(t.Context(), "aurora", id)
		return errors.Is(err, peat.ErrNotFound)
	})
}

func TestCommandsAreExecutedOnceOverRestarts(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	client, recorder := node.client(t), recorder{t: t}
	stop := recorder.run(client, "aurora", nil)
	var wanted []string
	execute := func(id string) {
		t.Helper()
		send(t, client, peat.Command{ID: id, Target: "*", Type: "note"})
		expectResult(t, client, "aurora", id, peat.Completed, "", "{}")
		wanted = append(wanted, "aurora "+id)
	}
	execute("one")
	node.kill()
	node.start()
	execute("two")
	stop()
	defer recorder.run(client, "aurora", nil)()
	execute("three")
	recorder.has(wanted...)
}

func TestCommandIsExecutedOnceIfTheAnswerToItsClaimIsLost(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	client, recorder := node.client(t), recorder{t: t}
	var isLost atomic.Bool
	proxy := newProxy(t, node, func(message []byte) bool {
		return bytes.Contains(message, []byte(peat.Executing)) && isLost.CompareAndSwap(false, true)
	})
	defer recorder.run(proxy.client(t), "aurora", nil)()
	id := send(t, client, peat.Command{Target: "aurora", Type: "note"})
	expectResult(t, client, "aurora", id, peat.Completed, "", "{}")
	recorder.has("aurora " + id)
	if !isLost.Load() {
		t.Error("no answer was lost")
	}
}

func TestCommandIsExecutedIfItsAgentStopsDuringTheClaim(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	proxy := newProxy(t, node, func(message []byte) bool {
		if bytes.Contains(message, []byte(peat.Executing)) {
			stop()
		}
		return false
	})
	id := send(t, node.client(t), peat.Command{Target: "aurora", Type: "note"})
	note := func(context.Context, *peat.Command) (any, error) { return 1, nil }
	err := newAgent(t, proxy.client(t), "aurora", nil).Commands(ctx, map[string]peat.Handler{"note": note})
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	expectResult(t, node.client(t), "aurora", id, peat.Completed, "", "1")
}

func TestWaitingCommandsAreExecutedInTheOrderOfTheirCreation(t *testing.T) {
	t.Parallel()
	client, recorder := newNode(t).client(t), recorder{t: t}
	var wanted []string
	for i := range 5 {
		id := fmt.Sprint(9 - i)
		send(t, client, peat.Command{ID: id, Target: "aurora", Type: "note"})
		wanted = append(wanted, "aurora "+id)
	}
	other := send(t, client, peat.Command{Target: "aurora", Type: "other"})
	defer recorder.run(client, "aurora", nil)()
	expectResult(t, client, "aurora", "5", peat.Completed, "", "{}")
	recorder.has(wanted...)
	if _, err := client.Result(t.Context(), "aurora", other); !errors.Is(err, peat.ErrNotFound) {
		t.Error("a command of another type has a result:", err)
	}
}

func TestExpiredAndInterruptedCommandsFail(t *testing.T) {
	t.Parallel()
	client, recorder := newNode(t).client(t), recorder{t: t}
	expired := peat.Command{Target: "aurora", Type: "note", CreatedAt: 1, ExpiresAt: time.Now().Add(-6 * time.Minute).Unix()}
	if _, err := client.Put(t.Context(), "commands", "expired", expired); err != nil {
		t.Fatal(err)
	}
	// As an agent leaves it that is killed.
	send(t, client, peat.Command{ID: "interrupted", Target: "aurora", Type: "note"})
	executing := peat.Result{AgentID: "aurora", CommandID: "interrupted", State: peat.Executing}
	if _, err := client.Put(t.Context(), "command_results", "aurora:interrupted", executing); err != nil {
		t.Fatal(err)
	}
	deleted := peat.Result{AgentID: "aurora", CommandID: "deleted", State: peat.Completed}
	if _, err := client.Put(t.Context(), "command_results", "aurora:deleted", deleted); err != nil {
		t.Fatal(err)
	}
	defer recorder.run(client, "aurora", nil)()
	expectResult(t, client, "aurora", "expired", peat.Failed, "expired before the agent received it", "")
	expectResult(t, client, "aurora", "interrupted", peat.Failed, "the agent stopped while it executed the command", "")
	waitFor(t, "the result of a deleted command to be deleted", func() bool {
		_, err := client.Result(t.Context(), "aurora", "deleted")
		return errors.Is(err, peat.ErrNotFound)
	})
	recorder.has()
}
