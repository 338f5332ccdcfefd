// Commands from hubs to agents, and their results.

package peat

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

const (
	// clockAllowance is how long after its expiry a command is still executed, because clocks differ.
	clockAllowance = 5 * time.Minute
	// keepExpired is how long commands and their results can be read after the expiry.
	keepExpired = 7 * 24 * time.Hour
	// gatherTime lets commands arrive that were sent before the first one, such as after a time without connection.
	gatherTime = 50 * time.Millisecond
)

// Command is an order to agents.
type Command struct {
	// ID is that of the document. SendCommand chooses a UUID if it is empty.
	ID string `json:"-"`
	// Target is the name of an agent, * for all, or label:KEY=VALUE.
	Target string `json:"target_id"`
	// Type selects the handler.
	Type string `json:"command_type"`
	// Payload is JSON text.
	Payload string `json:"payload_json"`
	// CreatedAt and ExpiresAt are in seconds since the Unix epoch. A command with ExpiresAt 0 does not expire.
	CreatedAt int64 `json:"created_at"`
	ExpiresAt int64 `json:"expires_at"`
	// Status is how far the command is, if it has a single target.
	Status sidecarv1.CommandStatus `json:"status,omitempty"`

	written time.Time
}

// Decode stores the payload in value, as Document.Decode does.
func (c *Command) Decode(value any) error { return decode([]byte(cmp.Or(c.Payload, "{}")), value) }

// ttl is for every write of the command's document, since a write without it would end the expiry.
func (c *Command) ttl() Option {
	if c.ExpiresAt == 0 {
		return TTL(0)
	}
	return TTL(max(0, time.Until(time.Unix(c.ExpiresAt, 0))) + keepExpired)
}

// State is how far a command is.
type State string

// The states of a command. Agents of workloads also report PENDING and CANCELLED.
const (
	Executing State = "EXECUTING"
	Completed State = "COMPLETED"
	Failed    State = "FAILED"
)

// Result is what became of a command on one agent.
type Result struct {
	AgentID   string `json:"agent_id"`
	CommandID string `json:"command_id"`
	State     State  `json:"state"`
	// Reason is why the command failed.
	Reason string `json:"reason"`
	// Output is what the handler returned.
	Output json.RawMessage `json:"output,omitempty"`
	// At is when the state was reached, in seconds since the Unix epoch.
	At int64 `json:"at"`
}

// SendCommand sends a command and returns its id. Agents that receive it more than five minutes after ttl do not execute
// it. With a ttl of 0 it does not expire.
func (c *Client) SendCommand(ctx context.Context, command Command, ttl time.Duration) (string, error) {
	now := time.Now()
	command.CreatedAt = now.Unix()
	if ttl > 0 {
		command.ExpiresAt = now.Add(ttl).Unix()
	}
	if command.ID == "" {
		command.ID = newUUID()
	}
	_, err := c.Put(ctx, commands, command.ID, command, command.ttl())
	return command.ID, err
}

func newUUID() string {
	var id [16]byte
	_, _ = rand.Read(id[:])
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// Result reads what became of a command on an agent. ErrNotFound: the agent has not received it yet.
func (c *Client) Result(ctx context.Context, agent, id string) (*Result, error) {
	document, err := c.Get(ctx, results, agent+":"+id)
	if err != nil {
		return nil, err
	}
	result := &Result{}
	return result, document.Decode(result)
}

// WaitResult waits until ctx ends for an agent to complete a command, or to fail.
func (c *Client) WaitResult(ctx context.Context, agent, id string) (*Result, error) {
	request := &WatchRequest{Collections: []string{results}, Query: equals("command_id", id)}
	for event, err := range c.Watch(ctx, request) {
		if err != nil {
			return nil, err
		}
		result := &Result{}
		if event.ID == agent+":"+id && event.Type == Upserted && event.Decode(result) == nil {
			if result.State != Executing && result.State != "PENDING" {
				return result, nil
			}
		}
	}
	return nil, ctx.Err()
}

func equals(field, value string) *sidecarv1.SubscriptionQuery {
	text, _ := json.Marshal(value)
	equals := &sidecarv1.QueryEq{Field: field, Value: string(text)}
	return &sidecarv1.SubscriptionQuery{Q: &sidecarv1.SubscriptionQuery_Eq{Eq: equals}}
}

// Handler executes a command. The result has its output as JSON, or its error as the reason.
type Handler func(ctx context.Context, command *Command) (output any, err error)

// Commands executes the commands for this agent until ctx ends: each of them once, one after the other. handlers has a
// function for each type; commands of other types are left alone. Commands that were executing when the program stopped
// fail at its next start, and are not executed again.
//
// The node remembers what was executed. If the program restarts while the node has lost its store, commands for several
// agents may be executed again before the earlier results arrive from other nodes.
func (a *Agent) Commands(ctx context.Context, handlers map[string]Handler) error {
	events, ended := make(chan *Event), make(chan error, 1)
	go func() {
		for event, err := range a.client.Watch(ctx, a.watchRequest()) {
			if err != nil {
				ended <- err
				return
			}
			select {
			case events <- event:
			case <-ctx.Done():
			}
		}
	}()
	w := worker{a, handlers, map[string]*Command{}, map[string]State{}}
	hasSnapshot := false
	var timer <-chan time.Time
	for {
		select {
		case err := <-ended:
			return err
		case event := <-events:
			if event.Type == SnapshotComplete {
				w.cleanUp(ctx)
				hasSnapshot = true
			} else {
				w.observe(ctx, event)
			}
			if timer == nil && hasSnapshot {
				timer = time.After(gatherTime)
			}
		case <-timer:
			timer = nil
			if command := w.next(); command != nil {
				w.execute(ctx, command)
				timer = time.After(gatherTime)
			}
		}
	}
}

// watchRequest selects the commands for this agent, and its results.
func (a *Agent) watchRequest() *WatchRequest {
	clauses := []*sidecarv1.SubscriptionQuery{equals("agent_id", a.name), equals("target_id", a.name), equals("target_id", "*")}
	for key, value := range a.labels {
		clauses = append(clauses, equals("target_id", "label:"+key+"="+value))
	}
	query := &sidecarv1.SubscriptionQuery{Q: &sidecarv1.SubscriptionQuery_Or{Or: &sidecarv1.QueryOr{Clauses: clauses}}}
	return &WatchRequest{Collections: []string{commands, results}, Query: query}
}

// worker executes the commands for an agent.
type worker struct {
	*Agent
	handlers map[string]Handler
	// commands has those that exist, by id.
	commands map[string]*Command
	// states has those of the results, by the id of the command. A command with a state is never executed again.
	states map[string]State
}

func (w *worker) observe(ctx context.Context, event *Event) {
	switch {
	case event.Collection == results:
		result := &Result{}
		if event.Type == Upserted && event.Decode(result) == nil {
			w.states[result.CommandID] = result.State
		}
	case event.Type == Upserted:
		command := &Command{ID: event.ID, written: event.Written}
		if event.Decode(command) == nil {
			w.commands[command.ID] = command
		}
	default:
		delete(w.commands, event.ID)
		// A command without a time is only missing on this node, which may have lost its store.
		if w.states[event.ID] != "" && !event.Written.IsZero() {
			w.deleteResult(ctx, event.ID)
		}
	}
}

// cleanUp completes what an earlier process of this agent has left.
func (w *worker) cleanUp(ctx context.Context) {
	for id, state := range w.states {
		if command := w.commands[id]; command == nil {
			w.deleteResult(ctx, id)
		} else if state == Executing {
			_ = w.report(ctx, command, &Result{State: Failed, Reason: "the agent stopped while it executed the command"})
		}
	}
}

// next returns the oldest command to execute, nil if there is none.
func (w *worker) next() *Command {
	var oldest *Command
	for id, command := range w.commands {
		isNew := w.states[id] == "" && command.Status <= sidecarv1.CommandStatus_COMMAND_STATUS_PENDING
		if !isNew || w.handlers[command.Type] == nil {
			continue
		}
		if oldest == nil || cmp.Or(cmp.Compare(command.CreatedAt, oldest.CreatedAt), command.written.Compare(oldest.written)) < 0 {
			oldest = command
		}
	}
	return oldest
}

// execute claims a command by its result, so that it is executed once, and reports what becomes of it.
func (w *worker) execute(ctx context.Context, command *Command) {
	if ctx.Err() != nil {
		return
	}
	// A stop does not cancel these writes: the node might store the claim, and nobody would execute the command.
	reporting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(defaultTimeout, cancel) })()
	result := &Result{State: Executing}
	if command.ExpiresAt != 0 && time.Since(time.Unix(command.ExpiresAt, 0)) > clockAllowance {
		result = &Result{State: Failed, Reason: "expired before the agent received it"}
	}
	w.states[command.ID] = result.State
	if w.report(reporting, command, result, IfAbsent()) != nil || result.State == Failed {
		return
	}
	output, err := w.handlers[command.Type](ctx, command)
	result = &Result{State: Completed}
	if err == nil && output != nil {
		result.Output, err = json.Marshal(output)
	}
	if err != nil {
		result = &Result{State: Failed, Reason: err.Error()}
	}
	_ = w.report(reporting, command, result)
}

func (a *Agent) resultID(command string) string { return a.name + ":" + command }

func (a *Agent) deleteResult(ctx context.Context, command string) {
	_ = keepTrying(ctx, func() error { return a.client.Delete(ctx, results, a.resultID(command)) })
}

// report stores the result of a command. If this agent is the only target, the command's document gets the state too.
func (a *Agent) report(ctx context.Context, command *Command, result *Result, options ...Option) error {
	result.AgentID, result.CommandID, result.At = a.name, command.ID, time.Now().Unix()
	isRepeated := false
	err := keepTrying(ctx, func() error {
		_, err := a.client.Put(ctx, results, a.resultID(command.ID), result, options...)
		if isRepeated && errors.Is(err, ErrAborted) {
			// The first attempt has created the result, and the answer was lost.
			return nil
		}
		if result.Output != nil && errors.Is(err, errExhausted) {
			result.State, result.Output, result.Reason = Failed, nil, "the node refuses the output: "+err.Error()
		}
		isRepeated = true
		return err
	})
	if err != nil || command.Target != a.name {
		return err
	}
	patch := map[string]int32{"status": sidecarv1.CommandStatus_value["COMMAND_STATUS_"+string(result.State)]}
	_ = keepTrying(ctx, func() error {
		for {
			document, err := a.client.Get(ctx, commands, command.ID)
			if err != nil {
				return err
			}
			// Without the condition, this would bring back a command that was deleted meanwhile.
			_, err = a.client.Merge(ctx, commands, command.ID, patch, IfVersion(document.Version), command.ttl())
			if !errors.Is(err, ErrAborted) {
				return err
			}
		}
	})
	return nil
}

// keepTrying repeats a call until ctx ends, as long as the node does not answer or has no room.
func keepTrying(ctx context.Context, call func() error) error {
	for attempt := 0; ; attempt++ {
		err := call()
		if !errors.Is(err, ErrUnavailable) && !errors.Is(err, errTimeout) && !errors.Is(err, errExhausted) {
			return err
		}
		if err := pause(ctx, attempt, maxPause, err); err != nil {
			return err
		}
	}
}
