// Transactions, rules and sums.

package peat_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"connectrpc.com/connect"

	peat "peat.mesh/clients/go"
	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
)

func TestTransactionMakesAllEditsOrNone(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	must(t, client.SetMergeRules(ctx, "stock", map[peat.Field]peat.MergeRule{"count": peat.Counter}))
	get(client.Put(ctx, "stock", "oil", fields{"count": 10}, peat.TTL(time.Hour)))
	take := peat.Update("stock", "oil", peat.Changes{Increment: map[peat.Field]int64{"count": -3}}, peat.KeepTTL())
	_, err := client.Transaction(ctx, []peat.Edit{take, peat.Merge("orders", "1", fields{"oil": 3}, peat.IfExists())})
	equal(t, errors.Is(err, peat.ErrAborted), true)
	equal(t, err.Error(), "orders/1: aborted: precondition failed: the document does not exist")
	version := get(client.Transaction(ctx, []peat.Edit{take, peat.Merge("orders", "1", fields{"oil": 3})}))[1]
	request := &nodev1.ReadRequest{Documents: []*nodev1.Reference{{Collection: "stock", DocId: "oil"}}}
	stock := get(client.Node.Read(ctx, request)).Results[0]
	equal(t, []any{stock.JsonData, stock.TtlSecs > 0}, []any{`{"count":7}`, true})
	equal(t, get(first(client.Unsent(ctx, peat.UnsentRequest{Collection: "orders"}))), peat.Reference{Collection: "orders", ID: "1"})
	equal(t, get(client.Merge(ctx, "orders", "1", fields{"oil": 3}, peat.OnlyChanges())), version)
	equal(t, bytes.Equal(get(client.Merge(ctx, "orders", "1", fields{"oil": 3})), version), false)
}

func TestRulesAreRemovedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	type rules = map[peat.Field]peat.MergeRule
	for _, named := range []rules{{"a": peat.Set, "b": peat.Counter}, {"a": peat.Set}, {"c": peat.Whole, "a": peat.NoRule}} {
		must(t, client.SetMergeRules(t.Context(), "t", named))
	}
	var paths []string
	for _, rule := range policy(t, client, "t").Config.MergeRules {
		paths = append(paths, rule.Path)
	}
	equal(t, paths, []string{"/b", "/c"})
}

func TestElementsOfAKeyedListAreEditedByTheirKeys(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	type rules = map[peat.Field]peat.MergeRule
	for _, named := range []rules{{"items": peat.Keyed("id")}, {"items": peat.Keyed("part.sku")}, {"n": peat.Counter}} {
		must(t, client.SetMergeRules(ctx, "t", named))
	}
	equal(t, policy(t, client, "t").Config.MergeRules[0].Key, "/part/sku")
	equal(t, codeOf(client.SetMergeRules(ctx, "t", rules{"items": peat.Keyed("")})), connect.CodeInvalidArgument)
	item := func(sku any) fields { return fields{"part": fields{"sku": sku}} }
	get(client.Put(ctx, "t", "a", fields{"items": []fields{item(17), item("17"), item("oil")}}))
	get(client.MergeElement(ctx, "t", "a", "items", 17, fields{"n": 1}))
	remove := peat.RemoveElement("t", "a", "items", "17")
	_, err := client.Transaction(ctx, []peat.Edit{remove, peat.MergeElement("t", "a", "items", "tar", fields{"n": 2})})
	equal(t, codeOf(err), connect.CodeFailedPrecondition)
	get(client.WriteMany(ctx, []peat.Edit{peat.MergeElement("t", "a", "items", "17", fields{"n": 2})}))
	get(client.RemoveElement(ctx, "t", "a", "items", "oil"))
	equal(t, string(get(client.Get(ctx, "t", "a")).JSON), `{"items":[{"n":1,"part":{"sku":17}},{"n":2,"part":{"sku":"17"}}]}`)
}

func TestQueriesReachIntoLinesIgnoreCaseAndAddUp(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	get(client.Put(ctx, "t", "1", fields{"ship": "Borea", "lines": []fields{{"n": 1}, {"n": 2.5}}}))
	get(client.Put(ctx, "t", "2", fields{"ship": "aurora", "lines": fields{"x": fields{"n": 2}}}))
	const amounts peat.Field = "lines.*.n"
	selection := peat.Selection{Query: amounts.Ge(2), OrderBy: "ship", IgnoreCase: true}
	equal(t, ids(get(collect(client.Find(ctx, "t", selection)))), []string{"2", "1"})
	equal(t, len(get(collect(client.Find(ctx, "t", peat.Selection{OnlyConflicts: true})))), 0)
	groups := get(client.Aggregate(ctx, "t", peat.Aggregation{Sum: []peat.Field{amounts}, GroupBy: "ship"}))
	first := peat.Group{Value: json.RawMessage(`"Borea"`), Count: 1, Sums: map[peat.Field]json.Number{amounts: "3.5"}}
	equal(t, []any{len(groups), groups[0]}, []any{2, first})
}
