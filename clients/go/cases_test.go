// The cases that the clients of all languages share, from clients/cases.json.

package peat_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/big"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	peat "peat.mesh/clients/go"
)

// cases reads one part of the file.
func cases[T any](t *testing.T, name string) (part T) {
	t.Helper()
	var parts map[string]json.RawMessage
	must(t, json.Unmarshal(get(os.ReadFile("../cases.json")), &parts))
	must(t, json.Unmarshal(parts[name], &part))
	return part
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// get panics after an error.
func get[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal(t *testing.T, found, wanted any) {
	t.Helper()
	if !reflect.DeepEqual(found, wanted) {
		t.Errorf("found %.300v, expected %.300v", found, wanted)
	}
}

func refused(t *testing.T, text string, err error) {
	t.Helper()
	if codeOf(err) != connect.CodeInvalidArgument || !strings.Contains(err.Error(), text) {
		t.Errorf("found %v, expected a refusal with %q", err, text)
	}
}

func native(value any) any {
	switch value := value.(type) {
	case map[string]any:
		for name, field := range value {
			value[name] = native(field)
		}
	case []any:
		for i, element := range value {
			value[i] = native(element)
		}
	case string:
		cycle := []any{nil}
		cycle[0] = cycle
		large, _ := new(big.Int).SetString("18446744073709551617", 10)
		special, ok := map[string]any{
			"<nan>": math.NaN(), "<infinity>": math.Inf(1), "<function>": func() {}, "<opaque>": errors.New("no fields"),
			"<bytes>": []byte{1, 2, 3}, "<time>": time.Date(2026, 5, 1, 12, 0, 0, 125e6, time.UTC),
			"<invalid text>": "\xff", "<cycle>": cycle, "<integer of 65 bits>": large,
		}[value]
		if ok {
			return special
		}
	}
	return value
}

func query(clause any) *peat.Query {
	parts, _ := clause.([]any)
	if parts == nil {
		return nil
	}
	name, isLeaf := parts[1].(string)
	if !isLeaf {
		var clauses []*peat.Query
		for _, part := range parts[1:] {
			clauses = append(clauses, query(part))
		}
		return map[any]*peat.Query{"and": peat.And(clauses...), "or": peat.Or(clauses...), "not": peat.Not(clauses[0])}[parts[0]]
	}
	field := peat.Field(name)
	if compare := map[any]func(any) *peat.Query{"eq": field.Eq, "lt": field.Lt, "le": field.Le, "gt": field.Gt, "ge": field.Ge, "contains": field.Contains}[parts[0]]; compare != nil {
		return compare(native(parts[2]))
	}
	return map[any]*peat.Query{"in": field.In(parts[2:]...), "exists": field.Exists()}[parts[0]]
}

type listCase struct {
	peat.Selection
	Query any
	IDs   []string
}

func (c listCase) selection() peat.Selection {
	c.Selection.Query = query(c.Query)
	return c.Selection
}

func ids(documents []*peat.Document) []string {
	found := []string{}
	for _, document := range documents {
		found = append(found, document.ID)
	}
	return found
}

func collect(documents iter.Seq2[*peat.Document, error]) (all []*peat.Document, _ error) {
	for document, err := range documents {
		if err != nil {
			return nil, err
		}
		all = append(all, document)
	}
	return all, nil
}

func first[T any](items iter.Seq2[T, error]) (item T, err error) {
	for item, err = range items {
		break
	}
	return item, err
}

func putAll(t *testing.T, client *peat.Client, collection string, documents map[string]any) {
	var edits []peat.Edit
	for id, document := range documents {
		edits = append(edits, peat.Put(collection, id, document))
	}
	get(client.WriteMany(t.Context(), edits))
}

func TestDocumentThatIsReadAndWrittenAgainIsTheSame(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	for _, each := range cases[[]struct{ JSON string }](t, "texts") {
		get(client.Put(ctx, "t", "a", json.RawMessage(each.JSON)))
		var value any
		must(t, get(client.Get(ctx, "t", "a")).Decode(&value))
		get(client.Put(ctx, "t", "b", value))
		equal(t, string(get(client.Get(ctx, "t", "b")).JSON), each.JSON)
	}
}

func TestValueIsStoredOrRefused(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	type patch struct {
		Depth any `json:"depth"`
	}
	for _, each := range cases[[]struct {
		Value           any
		Stored, Refused string
		Except          []string
	}](t, "values") {
		if slices.Contains(each.Except, "go") {
			continue
		}
		get(client.Put(ctx, "t", "a", patch{12}))
		if _, err := client.Merge(ctx, "t", "a", patch{native(each.Value)}); each.Refused != "" {
			refused(t, each.Refused, err)
			each.Stored = "12"
		}
		if text := string(get(client.Get(ctx, "t", "a")).JSON); !strings.HasPrefix(text, `{"depth":`+each.Stored) {
			t.Errorf("%s, expected %s", text, each.Stored)
		}
	}
}

func TestTextIsNotInflated(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	for _, each := range cases[[]struct {
		Text  string
		Bytes int
	}](t, "large texts") {
		text := strings.Repeat(each.Text, each.Bytes/len(each.Text))
		get(client.Put(ctx, "t", "a", map[string]string{"text": text}))
		equal(t, string(get(client.Get(ctx, "t", "a")).JSON), `{"text":"`+text+`"}`)
	}
}

func TestOptionsOfAWriteHoldOrAreRefused(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	for _, each := range cases[[]struct {
		Options struct {
			TTL       float64
			AsDefault bool
			IfAbsent  bool
			IfVersion []byte
		}
		Code string
	}](t, "writes") {
		options := []peat.Option{peat.TTL(time.Duration(each.Options.TTL * float64(time.Second)))}
		if each.Options.AsDefault {
			options = append(options, peat.AsDefault())
		}
		if each.Options.IfAbsent {
			options = append(options, peat.IfAbsent())
		}
		if each.Options.IfVersion != nil {
			options = append(options, peat.IfVersion(each.Options.IfVersion))
		}
		code := ""
		if _, err := client.Put(ctx, "t", "a", struct{}{}, options...); err != nil {
			code = strings.ToUpper(codeOf(err).String())
		}
		equal(t, code, each.Code)
		waitFor(t, "no document", func() bool { return get(first(client.List(ctx, "t"))) == nil })
	}
}

func TestUpdateIsMadeWholeOrRefused(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	updates := cases[struct {
		Rules    map[peat.Field]peat.MergeRule
		Document any
		Cases    []struct {
			Changes             json.RawMessage
			JSON, Code, Message string
			Except              []string
		}
	}](t, "updates")
	must(t, client.SetMergeRules(ctx, "t", updates.Rules))
	for _, each := range updates.Cases {
		if slices.Contains(each.Except, "go") {
			continue
		}
		var changes peat.Changes
		must(t, json.Unmarshal(each.Changes, &changes))
		for field, element := range changes.Append {
			changes.Append[field] = native(element)
		}
		get(client.Put(ctx, "t", "a", updates.Document))
		before := string(get(client.Get(ctx, "t", "a")).JSON)
		if _, err := client.Update(ctx, "t", "a", changes); err != nil || each.Code != "" {
			equal(t, strings.ToUpper(codeOf(err).String()), each.Code)
			equal(t, strings.Contains(fmt.Sprint(err), each.Message), true)
		}
		equal(t, string(get(client.Get(ctx, "t", "a")).JSON), cmp.Or(each.JSON, before))
	}
}

func TestAddressIsRefused(t *testing.T) {
	for _, address := range cases[[]string](t, "refused addresses") {
		_, err := peat.New(peat.Config{Address: address})
		refused(t, "is not one of", err)
	}
}

func TestHeartbeatIsStoredOrRefused(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	for _, each := range cases[[]struct {
		Labels        map[string]string
		State, Stored map[string]any
		Refused       string
	}](t, "heartbeats") {
		if err := newAgent(t, client, "aurora", each.Labels).Heartbeat(ctx, native(each.State)); each.Refused != "" {
			refused(t, each.Refused, err)
			continue
		}
		var stored map[string]any
		must(t, json.Unmarshal(get(client.Get(ctx, "platforms", "aurora")).JSON, &stored))
		delete(stored, "last_seen")
		equal(t, stored, each.Stored)
	}
}

func TestFleetLeavesOutOtherDocuments(t *testing.T) {
	t.Parallel()
	client, fleet := newNode(t).client(t), cases[map[string]map[string]any](t, "fleet")
	putAll(t, client, "platforms", fleet["platforms"])
	putAll(t, client, "deployments", fleet["deployments"])
	members := map[string]any{}
	for _, member := range get(client.Fleet(t.Context())) {
		packages := []any{}
		for _, deployment := range member.Deployments {
			packages = append(packages, deployment.Package)
		}
		members[member.Name] = packages
		equal(t, member.Age >= 0, true)
	}
	equal(t, members, fleet["members"])
}

func TestCommandsRunOnce(t *testing.T) {
	for _, each := range cases[[]struct {
		Name              string
		Commands, Results map[string]any
		Sites             []string
		Runs              []any
		States            map[string]peat.State
	}](t, "commands") {
		t.Run(each.Name, func(t *testing.T) {
			t.Parallel()
			client, runs := newNode(t).client(t), []any{}
			putAll(t, client, "commands", each.Commands)
			putAll(t, client, "command_results", each.Results)
			handlers := map[string]peat.Handler{}
			for name, handle := range map[string]func(any) any{
				"echo":   func(payload any) any { runs = append(runs, payload); return nil },
				"return": native,
				"crash":  func(size any) any { panic(strings.Repeat("x", int(size.(float64)))) },
				"print":  func(size any) any { return strings.Repeat("x", int(size.(float64))) },
				"last":   func(any) any { return nil },
			} {
				handlers[name] = func(_ context.Context, command *peat.Command) (payload any, err error) {
					if err := json.Unmarshal([]byte(command.Payload), &payload); err != nil {
						return nil, err
					}
					return handle(payload), nil
				}
			}
			for _, site := range each.Sites {
				ctx, stop := context.WithCancel(t.Context())
				agent, ended := newAgent(t, client, "aurora", map[string]string{"site": site}), make(chan error, 1)
				go func() { ended <- agent.Commands(ctx, handlers) }()
				id := send(t, client, peat.Command{Target: "aurora", Type: "last", Payload: "0"})
				expectResult(t, client, "aurora", id, peat.Completed, "", "")
				stop()
				equal(t, <-ended, context.Canceled)
			}
			states := map[string]peat.State{}
			for _, document := range get(collect(client.List(t.Context(), "command_results"))) {
				var result peat.Result
				if must(t, document.Decode(&result)); len(result.CommandID) == 1 {
					states[result.CommandID] = result.State
				}
			}
			equal(t, runs, each.Runs)
			equal(t, states, each.States)
		})
	}
}

func TestFindAndViewSelectTheSame(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	for id, text := range cases[map[string]string](t, "documents") {
		get(client.Put(ctx, "t", id, json.RawMessage(text)))
	}
	for _, each := range cases[[]listCase](t, "lists") {
		equal(t, ids(get(collect(client.Find(ctx, "t", each.selection())))), each.IDs)
		equal(t, ids(get(first(client.View(ctx, "t", each.selection()))).Documents), each.IDs)
	}
	for _, each := range cases[[]listCase](t, "refused lists") {
		_, err := first(client.Find(ctx, "t", each.selection()))
		refused(t, "", err)
		_, err = first(client.View(ctx, "t", each.selection()))
		refused(t, "", err)
	}
}

func TestFindFailsIfTheNodeIgnoresItsSelection(t *testing.T) {
	client := clientOfEarlierNode(t)
	equal(t, ids(get(collect(client.Find(t.Context(), "t", peat.Selection{Limit: 1})))), []string{"a"})
	for _, each := range cases[[]listCase](t, "lists") {
		_, err := first(client.Find(t.Context(), "t", each.selection()))
		equal(t, codeOf(err), connect.CodeUnimplemented)
	}
}

func TestWatchAndViewFollowAQuery(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	defer cancel()
	following := cases[struct {
		listCase
		Steps []struct {
			Merge               []any
			Delete, Node, Event string
			View                []string
		}
	}](t, "following")
	client, selection := node.client(t), following.selection()
	events, stop := iter.Pull2(client.WatchWithConnection(ctx, &peat.WatchRequest{Query: selection.Query, IdPrefix: selection.Prefix}))
	defer stop()
	states, stop := iter.Pull2(client.View(ctx, "t", selection))
	defer stop()
	expectEvent := func(wanted string) {
		event, err, _ := events()
		if must(t, err); event.IsUnmatched {
			event.Type = "unmatched"
		}
		equal(t, strings.TrimSpace(fmt.Sprint(event.Type, " ", event.ID)), wanted)
	}
	expectState := func(wanted []string, isCurrent bool) {
		state, err, _ := states()
		must(t, err)
		equal(t, []any{ids(state.Documents), state.IsCurrent}, []any{wanted, isCurrent})
	}
	expectEvent("connected")
	expectEvent("snapshot complete")
	expectState([]string{}, true)
	for _, step := range following.Steps {
		switch {
		case step.Merge != nil:
			get(client.Merge(ctx, "t", step.Merge[0].(string), step.Merge[1]))
		case step.Delete != "":
			must(t, client.Delete(ctx, "t", step.Delete))
		default:
			map[string]func(){"kill": node.kill, "start": node.start}[step.Node]()
		}
		if step.Event != "" {
			expectEvent(step.Event)
		}
		if step.View != nil {
			expectState(step.View, step.Event != "lost")
		}
	}
}
