package peat_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"connectrpc.com/connect"

	peat "peat.mesh/clients/go"
)

func TestDocumentsAreWrittenMergedReadAndDeleted(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	type ship struct {
		Name  string `json:"name"`
		Speed int64  `json:"speed"`
	}
	if _, err := client.Put(t.Context(), "ships", "one", ship{"Aurora", math.MaxInt64}); err != nil {
		t.Fatal(err)
	}
	version, err := client.Merge(t.Context(), "ships", "one", map[string]any{"name": nil, "deck": 2})
	if err != nil {
		t.Fatal(err)
	}
	document, err := client.Get(t.Context(), "ships", "one")
	if err != nil {
		t.Fatal(err)
	}
	if string(document.JSON) != `{"deck":2,"speed":9223372036854775807}` || string(document.Version) != string(version) {
		t.Errorf("read %s, version %x", document.JSON, document.Version)
	}
	var typed ship
	if err := document.Decode(&typed); err != nil || typed != (ship{Speed: math.MaxInt64}) {
		t.Error(typed, err)
	}
	var fields map[string]any
	if err := document.Decode(&fields); err != nil || fields["speed"] != json.Number("9223372036854775807") {
		t.Error(fields, err)
	}
	if err := client.Delete(t.Context(), "ships", "one"); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Get(t.Context(), "ships", "one"); !errors.Is(err, peat.ErrNotFound) {
		t.Error(err)
	}
}

func TestWritesFailIfTheirConditionDoesNotHold(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	first, err := client.Put(t.Context(), "ships", "one", struct{}{}, peat.IfAbsent())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Put(t.Context(), "ships", "one", struct{}{}, peat.IfAbsent()); !errors.Is(err, peat.ErrAborted) {
		t.Error(err)
	}
	patch := map[string]int{"deck": 1}
	second, err := client.Merge(t.Context(), "ships", "one", patch, peat.IfVersion(first))
	if err != nil {
		t.Fatal(err)
	}
	if err := client.Delete(t.Context(), "ships", "one", peat.IfVersion(first)); !errors.Is(err, peat.ErrAborted) {
		t.Error(err)
	}
	if err := client.Delete(t.Context(), "ships", "one", peat.IfVersion(second)); err != nil {
		t.Error(err)
	}
}

func TestDocumentsExpire(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	if _, err := client.Put(t.Context(), "ships", "one", struct{}{}, peat.TTL(time.Second)); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the expiry", func() bool {
		_, err := client.Get(t.Context(), "ships", "one")
		return errors.Is(err, peat.ErrNotFound)
	})
}

func TestWritesWaitForPeers(t *testing.T) {
	t.Parallel()
	a, b := newNode(t), newNode(t)
	a.connect(t, b)
	if _, err := a.client(t).Put(t.Context(), "ships", "one", struct{}{}, peat.StoredBy(1)); err != nil {
		t.Fatal(err)
	}
	if _, err := b.client(t).Get(t.Context(), "ships", "one"); err != nil {
		t.Error(err)
	}
	// The node answers in the last tenth of this time.
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	version, err := a.client(t).Put(ctx, "ships", "two", struct{}{}, peat.StoredBy(2))
	if codeOf(err) != connect.CodeDeadlineExceeded || version == nil {
		t.Error(version, err)
	}
}

func TestWritesWaitForVolumes(t *testing.T) {
	t.Parallel()
	store, pod := newNode(t), newNode(t, "--ephemeral")
	store.connect(t, pod)
	if _, err := pod.client(t).Put(t.Context(), "ships", "one", struct{}{}, peat.VolumesOnly()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := store.client(t).Put(ctx, "ships", "two", struct{}{}, peat.VolumesOnly(), peat.StoredBy(1))
	if codeOf(err) != connect.CodeDeadlineExceeded {
		t.Error(err)
	}
}

func TestListsHaveAllPages(t *testing.T) {
	t.Parallel()
	client := newNode(t).client(t)
	const count = 2500
	putMany(t, client, "ships", count, func(i int) (string, any) { return fmt.Sprintf("%04d", i), map[string]int{"n": i} })
	next := 0
	for document, err := range client.List(t.Context(), "ships") {
		if err != nil {
			t.Fatal(err)
		}
		if document.ID != fmt.Sprintf("%04d", next) || string(document.JSON) != fmt.Sprintf(`{"n":%d}`, next) {
			t.Fatalf("document %d is %s: %s", next, document.ID, document.JSON)
		}
		next++
	}
	if next != count {
		t.Error("listed", next)
	}
	for _, err := range client.List(t.Context(), "a:b") {
		if codeOf(err) != connect.CodeInvalidArgument {
			t.Error(err)
		}
	}
}

// putMany writes documents in batches.
func putMany(t *testing.T, client *peat.Client, collection string, count int, document func(int) (string, any)) {
	t.Helper()
	edits := make([]peat.Edit, count)
	for i := range edits {
		id, value := document(i)
		edits[i] = peat.Put(collection, id, value)
	}
	get(client.WriteMany(t.Context(), edits))
}
