// Commands from hubs to agents, and their results.

package peat

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"

	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

// keepExpired is how long commands and their results can be read after the expiry.
const keepExpired = 7 * 24 * time.Hour

const maxTTL = math.MaxUint32 * time.Second

// Command is a job for one or more agents.
type Command struct {
	// ID is that of the document. If it is empty, SendCommand chooses TARGET:UUID, or a UUID for several agents.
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
	// Status is the progress of the command, if it has a single target.
	Status sidecarv1.CommandStatus `json:"status,omitempty"`

	written time.Time
	// isMalformed is set if payload_json is no text.
	isMalformed bool
}

// Decode stores the payload in value, as Document.Decode does.
func (c *Command) Decode(value any) error { return decode([]byte(cmp.Or(c.Payload, "{}")), value) }

// ttl is for every write of the command's document, since a write without it would cancel the expiry.
func (c *Command) ttl() Option {
	if c.ExpiresAt <= 0 {
		return TTL(0)
	}
	remaining := min(max(0, time.Until(time.Unix(c.ExpiresAt, 0))), maxTTL-keepExpired)
	return TTL(remaining + keepExpired)
}

// State is the progress of a command.
type State string

// The states of a command. Agents of workloads also report PENDING and CANCELLED.
const (
	Executing State = "EXECUTING"
	Completed State = "COMPLETED"
	Failed    State = "FAILED"
)

// Result is the outcome of a command on one agent.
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
	if ttl < 0 {
		return "", invalid("ttl is negative")
	}
	now := time.Now()
	command.CreatedAt = now.Unix()
	if ttl > 0 {
		command.ExpiresAt = now.Add(ttl).Unix()
	}
	if command.ID == "" {
		command.ID = commandID(command.Target)
	}
	_, err := c.Put(ctx, commands, command.ID, command, command.ttl())
	return command.ID, err
}

// A site that is a partial replica receives the ids that begin with its name, and those without a colon.
func commandID(target string) string {
	if target == "*" || target == "" || strings.HasPrefix(target, "label:") {
		return newUUID()
	}
	site, _, _ := strings.Cut(target, ":")
	return site + ":" + newUUID()
}

func newUUID() string {
	var id [16]byte
	_, _ = rand.Read(id[:])
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// Result reads the outcome of a command on an agent. It returns ErrNotFound if the agent has not received the command
// yet.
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

// equals is Field.Eq in the form that nodes of every release know.
func equals(field, value string) *Query {
	equals := &sidecarv1.QueryEq{Field: field, Value: operand(value)}
	return &Query{Q: &sidecarv1.SubscriptionQuery_Eq{Eq: equals}}
}
