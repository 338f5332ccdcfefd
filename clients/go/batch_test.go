package peat_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	peat "peat.mesh/clients/go"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

func TestBatchesHaveAnySize(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	var edits []peat.Edit
	var wanted []string
	for i := range 2504 {
		// The last four are more than a request or an answer can have.
		document := map[string]any{"n": i, "text": strings.Repeat("x", i/2500<<20)}
		edits, wanted = append(edits, peat.Put("t", fmt.Sprint(i), document)), append(wanted, fmt.Sprint(i))
	}
	versions := get(client.WriteMany(ctx, edits))
	documents := get(client.GetMany(ctx, "t", append(wanted, "none")))
	equal(t, ids(documents[:2504]), wanted)
	equal(t, []any{documents[2503].Version, documents[2504] == nil}, []any{versions[2503], true})
	equal(t, len(get(collect(client.Find(ctx, "t", peat.Selection{Limit: 1001})))), 1001)
	must(t, client.SetIndexes(ctx, "t", []peat.Field{"n"}, []peat.Field{"at.lat", "n"}))
	config := get(client.Sidecar.GetCollectionConfig(ctx, &sidecarv1.GetCollectionConfigRequest{Collection: "t"})).Config
	equal(t, config.Indexes[1].Paths, []string{"/at/lat", "/n"})
	equal(t, ids(get(collect(client.Find(ctx, "t", peat.Selection{OrderBy: "n"})))), wanted)
}

func TestInTakesASliceAsItsElements(t *testing.T) {
	equal(t, peat.Field("a").In([]string{"x", "y"}).GetIn().Values, []string{`"x"`, `"y"`})
	equal(t, peat.Field("a").In([]int{1}, []int{2}).GetIn().Values, []string{"[1]", "[2]"})
}

func TestBatchReportsEachEditThatFailed(t *testing.T) {
	t.Parallel()
	client, ctx, empty := newNode(t).client(t), t.Context(), struct{}{}
	edits := []peat.Edit{peat.Merge("t", "a", empty), peat.Put("t", "a", empty, peat.IfAbsent()), peat.Put("t", "b", empty), peat.Delete("t", "a")}
	_, err := client.WriteMany(ctx, edits)
	failure, ok := errors.AsType[*peat.BatchError](err)
	if !ok || !errors.Is(err, peat.ErrAborted) || !strings.HasPrefix(err.Error(), "1 of 4 edits failed, first t/a: ") {
		t.Fatal(err)
	}
	equal(t, failure.Errors, []error{nil, failure.Unwrap(), nil, nil})
	for text, edit := range map[string]peat.Edit{
		"t/d: /x: JSON cannot represent NaN": peat.Put("t", "d", map[string]any{"x": math.NaN()}),
		"without StoredBy":                   peat.Put("t", "d", empty, peat.StoredBy(1)),
		"must come from":                     {},
	} {
		_, err := client.WriteMany(ctx, []peat.Edit{peat.Put("t", "c", empty), edit})
		refused(t, text, err)
	}
	_, err = client.WriteMany(ctx, edits, peat.IfAbsent())
	refused(t, "takes only StoredBy", err)
	equal(t, ids(get(collect(client.List(ctx, "t")))), []string{"b"})
}
