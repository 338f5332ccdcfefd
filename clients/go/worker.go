// Executing the commands for an agent.

package peat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"runtime/debug"
	"strings"
	"time"

	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

const (
	// clockAllowance is how long after its expiry a command is still executed, because clocks differ.
	clockAllowance = 5 * time.Minute
	// gatherTime lets commands arrive that were sent before the first one, such as after a time without connection.
	gatherTime = 50 * time.Millisecond
	// maxReason is how many bytes of an error a result keeps.
	maxReason = 1000
)

// Handler executes a command. The result has its output as JSON, or its error or panic as the reason.
type Handler func(ctx context.Context, command *Command) (output any, err error)

// Commands executes the commands for this agent: each of them once, one after the other. handlers has a function for each
// type; commands of other types are left alone. Commands that were executing when the program stopped fail at its next
// start, and are not executed again. It returns when ctx ends, or with an error if the node refuses its calls.
//
// The results in the mesh record which commands were executed. A new node delays commands while its initial sync is
// running.
func (a *Agent) Commands(ctx context.Context, handlers map[string]Handler) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := worker{a, handlers, map[string]bool{a.name: true, "*": true}, map[string]*Command{}, map[string]State{}}
	for key, value := range a.labels {
		w.targets["label:"+key+"="+value] = true
	}
	events, ended := make(chan *Event), make(chan error, 1)
	go func() {
		for event, err := range a.client.Watch(ctx, w.watchRequest()) {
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
	hasSnapshot := false
	var timer <-chan time.Time
	for {
		var err error
		select {
		case err = <-ended:
		case event := <-events:
			err = w.observe(ctx, event)
			if hasSnapshot = hasSnapshot || event.Type == SnapshotComplete; timer == nil && hasSnapshot {
				timer = time.After(gatherTime)
			}
		case <-timer:
			timer = nil
			if command := w.next(); command != nil {
				err = w.execute(ctx, command)
				timer = time.After(gatherTime)
			}
		}
		if err != nil {
			return cmp.Or(ctx.Err(), err)
		}
	}
}

// worker executes the commands for an agent.
type worker struct {
	*Agent
	handlers map[string]Handler
	targets  map[string]bool
	// commands has those that the watch has, by id.
	commands map[string]*Command
	// states has those of the results, by the id of the command. A command with a state is never executed again.
	states map[string]State
}

// watchRequest selects the commands for this agent, and its results.
func (w *worker) watchRequest() *WatchRequest {
	clauses := []*Query{equals("agent_id", w.name)}
	for target := range w.targets {
		clauses = append(clauses, equals("target_id", target))
	}
	return &WatchRequest{Collections: []string{commands, results}, Query: Or(clauses...)}
}

// checkPart fails if the node does not hold the commands of this agent.
func (w *worker) checkPart(ctx context.Context) error {
	return keepTrying(ctx, func() error {
		if _, err := w.client.Get(ctx, commands, w.name+":"); !errors.Is(err, ErrNotFound) {
			return err
		}
		return nil
	})
}

func (w *worker) observe(ctx context.Context, event *Event) error {
	switch {
	case event.Type == SnapshotComplete:
		if event.IsPartial {
			if err := w.checkPart(ctx); err != nil {
				return err
			}
		}
		for id, state := range w.states {
			if w.commands[id] == nil || state == Executing {
				if err := w.cleanUp(ctx, id, state == Executing); err != nil {
					return err
				}
			}
		}
	case event.Collection == results:
		if id, ok := strings.CutPrefix(event.ID, w.resultID("")); ok && event.Type == Upserted {
			// A result counts in any form.
			var result struct{ State State }
			_ = event.Decode(&result)
			w.states[id] = cmp.Or(result.State, Completed)
		}
	case event.Type == Upserted:
		w.commands[event.ID] = parseCommand(&event.Document, event.Written)
	default:
		delete(w.commands, event.ID)
		// A command without a time is only missing on this node, which may have lost its store.
		if w.states[event.ID] != "" && !event.Written.IsZero() {
			return w.cleanUp(ctx, event.ID, false)
		}
	}
	return nil
}

// parseCommand takes fields of another type as absent.
func parseCommand(document *Document, written time.Time) *Command {
	var fields map[string]any
	_ = json.Unmarshal(document.JSON, &fields)
	text := func(name string) string { value, _ := fields[name].(string); return value }
	number := func(name string) int64 { value, _ := fields[name].(float64); return int64(value) }
	return &Command{
		ID: document.ID, Target: text("target_id"), Type: text("command_type"), Payload: text("payload_json"),
		CreatedAt: number("created_at"), ExpiresAt: number("expires_at"), Status: sidecarv1.CommandStatus(number("status")),
		written: written, isMalformed: fields["payload_json"] != nil && fields["payload_json"] != text("payload_json"),
	}
}

// cleanUp deletes the result of a deleted command, and fails one that an earlier process has left executing. It asks the
// node, since the watch also lacks commands for labels that the agent had earlier.
func (w *worker) cleanUp(ctx context.Context, id string, wasExecuting bool) error {
	var document *Document
	err := keepTrying(ctx, func() (err error) {
		if document, err = w.client.Get(ctx, commands, id); errors.Is(err, ErrNotFound) {
			return w.client.Delete(ctx, results, w.resultID(id))
		}
		return err
	})
	if err != nil || document == nil || !wasExecuting {
		return err
	}
	return w.report(ctx, parseCommand(document, time.Time{}), failed("the agent stopped while it executed the command"))
}

// next returns the oldest command to execute, nil if there is none.
func (w *worker) next() *Command {
	var oldest *Command
	for id, command := range w.commands {
		isNew := w.states[id] == "" && command.Status <= sidecarv1.CommandStatus_COMMAND_STATUS_PENDING
		if !isNew || !w.targets[command.Target] || w.handlers[command.Type] == nil {
			continue
		}
		if oldest == nil || cmp.Or(cmp.Compare(command.CreatedAt, oldest.CreatedAt), command.written.Compare(oldest.written)) < 0 {
			oldest = command
		}
	}
	return oldest
}

// execute claims a command by its result, so that it is executed once, and reports its outcome.
func (w *worker) execute(ctx context.Context, command *Command) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	// A stop does not cancel these writes: the node might store the claim, and nobody would execute the command.
	reporting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(defaultTimeout, cancel) })()
	result := &Result{State: Executing}
	if command.ExpiresAt > 0 && time.Since(time.Unix(command.ExpiresAt, 0)) > clockAllowance {
		result = failed("expired before the agent received it")
	} else if command.isMalformed {
		result = failed("payload_json is no text")
	}
	w.states[command.ID] = result.State
	if err := w.report(reporting, command, result, IfAbsent()); errors.Is(err, ErrAborted) {
		return nil
	} else if err != nil || result.State == Failed {
		return err
	}
	return w.report(reporting, command, handle(ctx, w.handlers[command.Type], command))
}

func handle(ctx context.Context, handler Handler, command *Command) (result *Result) {
	defer func() {
		if cause := recover(); cause != nil {
			slog.Error("peat: a handler panicked", "command", command.ID, "cause", cause, "stack", string(debug.Stack()))
			result = failed(fmt.Sprint("panic: ", cause))
		}
	}()
	output, err := handler(ctx, command)
	var text string
	if err == nil && output != nil {
		text, err = encode(output)
	}
	if err != nil {
		return failed(err.Error())
	}
	return &Result{State: Completed, Output: json.RawMessage(text)}
}

func failed(reason string) *Result {
	return &Result{State: Failed, Reason: strings.ToValidUTF8(reason[:min(len(reason), maxReason)], "?")}
}

func (a *Agent) resultID(command string) string { return a.name + ":" + command }

// report stores the result of a command. If this agent is the only target, the command's document gets the state too.
func (a *Agent) report(ctx context.Context, command *Command, result *Result, options ...Option) error {
	result.AgentID, result.CommandID, result.At = a.name, command.ID, time.Now().Unix()
	isRepeated := false
	var refusal *Error
	err := keepTrying(ctx, func() error {
		_, err := a.client.Put(ctx, results, a.resultID(command.ID), result, options...)
		if isRepeated && errors.Is(err, ErrAborted) {
			// An earlier attempt may have created the result, and its answer was lost.
			stored, failure := a.client.Result(ctx, a.name, command.ID)
			if errors.Is(failure, ErrUnavailable) || failure == nil && reflect.DeepEqual(stored, result) {
				return failure
			}
		}
		if len(result.Output) > 0 && !errors.Is(err, ErrUnavailable) && errors.As(err, &refusal) {
			return nil
		}
		isRepeated = true
		return err
	})
	if refusal != nil {
		return a.report(ctx, command, failed("the node refuses the output: "+refusal.Message))
	}
	if err != nil || command.Target != a.name {
		return err
	}
	patch := map[string]int32{"status": sidecarv1.CommandStatus_value["COMMAND_STATUS_"+string(result.State)]}
	return keepTrying(ctx, func() error {
		for {
			document, err := a.client.Get(ctx, commands, command.ID)
			if errors.Is(err, ErrNotFound) {
				return nil
			} else if err != nil {
				return err
			}
			// Without the condition, this would bring back a command that was deleted meanwhile.
			_, err = a.client.Merge(ctx, commands, command.ID, patch, IfVersion(document.Version), command.ttl())
			if !errors.Is(err, ErrAborted) {
				return err
			}
		}
	})
}

// keepTrying repeats a call until ctx ends, as long as the node does not answer or its disk is full.
func keepTrying(ctx context.Context, call func() error) error {
	for attempt := 0; ; attempt++ {
		err := call()
		if !errors.Is(err, ErrUnavailable) && !errors.Is(err, errTimeout) && !errors.Is(err, errExhausted) {
			return err
		}
		if attempt == 0 {
			slog.Warn("peat: the agent cannot report, and keeps trying", "cause", err)
		}
		if err := pause(ctx, attempt, maxPause, err); err != nil {
			return err
		}
	}
}
