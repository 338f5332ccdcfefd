// Writing and reading the reports of agents.

package peat

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"strings"
	"time"
)

// Collections of the documents that agents and hubs exchange.
const (
	platforms   = "platforms"
	deployments = "deployments"
	commands    = "commands"
	results     = "command_results"
)

// Agent writes the documents of one agent. A node that reads a UDS Remote Agent itself (--agent-addr) writes the same
// documents: let only one of them do it.
type Agent struct {
	client *Client
	name   string
	labels map[string]string
}

// NewAgent returns an agent with a name that no other agent of the mesh has. Commands can select it by its labels, which
// may be nil.
func NewAgent(client *Client, name string, labels map[string]string) (*Agent, error) {
	if name == "" || strings.Contains(name, ":") {
		return nil, invalid("the name of the agent, %q, is empty or has a colon", name)
	}
	return &Agent{client, name, maps.Clone(labels)}, nil
}

// Heartbeat reports that the agent is alive, and its labels. state is a struct or map with further fields to report,
// such as version and architecture; empty values are left out. Without a platform_type in state it is uds-remote-agent.
func (a *Agent) Heartbeat(ctx context.Context, state any) error {
	text, err := encode(state)
	if err != nil {
		return err
	}
	document := map[string]any{"platform_type": "uds-remote-agent"}
	if len(a.labels) > 0 {
		document["labels"] = a.labels
	}
	fields := map[string]json.RawMessage{}
	if err := json.Unmarshal([]byte(text), &fields); err != nil {
		return invalid("the state is not a struct or map: %w", err)
	}
	for name, value := range fields {
		switch string(value) {
		case `null`, `""`, `{}`, `[]`:
		default:
			document[name] = value
		}
	}
	document["agent_id"], document["last_seen"] = a.name, time.Now().Unix()
	_, err = a.client.Put(ctx, platforms, a.name, document)
	return err
}

// Deployment is a package that an agent has deployed.
type Deployment struct {
	AgentID string `json:"agent_id"`
	Package string `json:"package"`
	Version string `json:"version,omitempty"`
	// Status is a string such as deployed, or a json.Number in the reports of nodes.
	Status any    `json:"status,omitempty"`
	Flavor string `json:"flavor,omitempty"`
	// NamespaceOverride is set if the package is not in its usual namespace. So it can be deployed more than once.
	NamespaceOverride string            `json:"namespace_override,omitempty"`
	Annotations       map[string]string `json:"annotations,omitempty"`
	// LastSeen is when it was reported, in seconds since the Unix epoch.
	LastSeen int64 `json:"last_seen"`
}

// ReportDeployment reports a deployment. The agent sets AgentID and LastSeen.
func (a *Agent) ReportDeployment(ctx context.Context, deployment Deployment) error {
	deployment.AgentID, deployment.LastSeen = a.name, time.Now().Unix()
	_, err := a.client.Put(ctx, deployments, a.deploymentID(deployment.Package, deployment.NamespaceOverride), deployment)
	return err
}

// RemoveDeployment removes the report of a deployment. namespaceOverride is that of the Deployment.
func (a *Agent) RemoveDeployment(ctx context.Context, pkg, namespaceOverride string) error {
	return a.client.Delete(ctx, deployments, a.deploymentID(pkg, namespaceOverride))
}

func (a *Agent) deploymentID(pkg, namespaceOverride string) string {
	id := a.name + ":" + pkg
	if namespaceOverride != "" {
		id += ":" + namespaceOverride
	}
	return id
}

// FleetMember is an agent as its reports describe it.
type FleetMember struct {
	Name string
	// Heartbeat is the last one.
	Heartbeat *Document
	// Age is the time since the last heartbeat, by the clocks of both machines.
	Age         time.Duration
	Deployments []Deployment
}

// Fleet returns every agent whose reports the node holds, in ascending order of their names. Malformed documents are
// skipped.
func (c *Client) Fleet(ctx context.Context) ([]*FleetMember, error) {
	var fleet []*FleetMember
	byName := map[string]*FleetMember{}
	for document, err := range c.List(ctx, platforms) {
		if err != nil {
			return nil, err
		}
		var heartbeat struct {
			AgentID  *string  `json:"agent_id"`
			LastSeen *float64 `json:"last_seen"`
		}
		if document.Decode(&heartbeat) == nil && heartbeat.AgentID != nil && heartbeat.LastSeen != nil {
			age := max(0, time.Since(time.Unix(int64(*heartbeat.LastSeen), 0)))
			member := &FleetMember{Name: *heartbeat.AgentID, Heartbeat: document, Age: age}
			fleet, byName[member.Name] = append(fleet, member), member
		}
	}
	for document, err := range c.List(ctx, deployments) {
		if err != nil {
			return nil, err
		}
		name, _, _ := strings.Cut(document.ID, ":")
		var deployment Deployment
		isValid := document.Decode(&deployment) == nil && deployment.Package != ""
		if member := byName[cmp.Or(deployment.AgentID, name)]; member != nil && isValid {
			member.Deployments = append(member.Deployments, deployment)
		}
	}
	return fleet, nil
}
