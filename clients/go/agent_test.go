package peat_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	peat "peat.mesh/clients/go"
)

func newAgent(t *testing.T, client *peat.Client, name string, labels map[string]string) *peat.Agent {
	t.Helper()
	agent, err := peat.NewAgent(client, name, labels)
	if err != nil {
		t.Fatal(err)
	}
	return agent
}

func TestHeartbeatsLeaveOutEmptyValues(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	state := map[string]any{"version": "1.2.3", "classification": "", "labels": map[string]string{}, "k8s_version": nil, "cores": 0}
	if err := newAgent(t, client, "aurora", nil).Heartbeat(t.Context(), state); err != nil {
		t.Fatal(err)
	}
	document, err := client.Get(t.Context(), "platforms", "aurora")
	if err != nil {
		t.Fatal(err)
	}
	var found struct {
		LastSeen int64 `json:"last_seen"`
	}
	if err := document.Decode(&found); err != nil || time.Since(time.Unix(found.LastSeen, 0)) > time.Minute {
		t.Error(found, err)
	}
	wanted := fmt.Sprintf(`{"agent_id":"aurora","cores":0,"last_seen":%d,"platform_type":"uds-remote-agent","version":"1.2.3"}`, found.LastSeen)
	if string(document.JSON) != wanted {
		t.Errorf("%s", document.JSON)
	}
}

func TestAgentNeedsANodeThatHoldsItsCommands(t *testing.T) {
	t.Parallel()
	client := newNode(t, "--hold", "*:aurora").client(t)
	id, err := client.SendCommand(t.Context(), peat.Command{Target: "aurora", Type: "add"}, 0)
	if err != nil || !strings.HasPrefix(id, "aurora:") {
		t.Error(id, err)
	}
	err = newAgent(t, client, "borealis", nil).Commands(t.Context(), nil)
	if !strings.Contains(fmt.Sprint(err), "does not hold `commands:borealis`") {
		t.Error(err)
	}
}

func TestAgentNamesHaveNoColon(t *testing.T) {
	for _, name := range []string{"", "a:b"} {
		if _, err := peat.NewAgent(nil, name, nil); err == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}

func TestFleetHasTheDeploymentsOfEachAgent(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	agents := map[string]*peat.Agent{}
	for _, name := range []string{"aurora", "borealis"} {
		agents[name] = newAgent(t, client, name, nil)
		if err := agents[name].Heartbeat(t.Context(), map[string]string{"version": name}); err != nil {
			t.Fatal(err)
		}
		for _, namespace := range []string{"", "test"} {
			deployment := peat.Deployment{Package: "podinfo", Version: name, Status: "deployed", NamespaceOverride: namespace}
			if err := agents[name].ReportDeployment(t.Context(), deployment); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := agents["aurora"].RemoveDeployment(t.Context(), "podinfo", ""); err != nil {
		t.Fatal(err)
	}
	// As a node reports it for a UDS Remote Agent.
	reported := map[string]any{"agent_id": "aurora", "package": "nginx", "status": 2, "namespace_override": nil, "annotations": struct{}{}}
	for id, document := range map[string]any{"aurora:nginx": reported, "aurora:malformed": map[string]int{"package": 7}} {
		if _, err := client.Put(t.Context(), "deployments", id, document); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := client.Put(t.Context(), "platforms", "malformed", map[string]string{"last_seen": "never"}); err != nil {
		t.Fatal(err)
	}
	fleet, err := client.Fleet(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, member := range fleet {
		if member.Age < 0 || member.Age > time.Minute {
			t.Error(member.Name, member.Age)
		}
		for _, deployment := range member.Deployments {
			found = append(found, fmt.Sprint(member.Name, " ", deployment.Package, " ", deployment.NamespaceOverride, " ", deployment.Status))
		}
	}
	wanted := `["aurora nginx  2","aurora podinfo test deployed","borealis podinfo  deployed","borealis podinfo test deployed"]`
	if text, _ := json.Marshal(found); string(text) != wanted {
		t.Errorf("%s", text)
	}
}

func TestFleetOfThousandsIsRead(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	const count = 5000
	now := time.Now().Unix()
	putMany(t, client, "platforms", count, func(i int) (string, any) {
		return fmt.Sprintf("agent-%d", i), map[string]any{"agent_id": fmt.Sprintf("agent-%d", i), "last_seen": now}
	})
	putMany(t, client, "deployments", count, func(i int) (string, any) {
		return fmt.Sprintf("agent-%d:podinfo", i), peat.Deployment{Package: "podinfo"}
	})
	fleet, err := client.Fleet(t.Context())
	if err != nil || len(fleet) != count {
		t.Fatal(len(fleet), err)
	}
	for _, member := range fleet {
		if len(member.Deployments) != 1 {
			t.Fatal(member)
		}
	}
}
