// New nodes, and nodes that were apart.

package peat_test

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	peat "peat.mesh/clients/go"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

type fields = map[string]any

func policy(t *testing.T, client *peat.Client, collection string) *sidecarv1.GetCollectionConfigResponse {
	return get(client.Sidecar.GetCollectionConfig(t.Context(), &sidecarv1.GetCollectionConfigRequest{Collection: collection}))
}

func TestDefaultOfANewNodeLosesAndTheStateShowsWhatIsUnsent(t *testing.T) {
	t.Parallel()
	one, two := newPair(t)
	first, second, ctx := one.client(t), two.client(t), t.Context()
	get(first.Put(ctx, "t", "a", fields{"limit": 20}))
	equal(t, len(get(first.Put(ctx, "t", "a", fields{"limit": 10}, peat.AsDefault()))), 0)
	two.kill()
	one.kill()
	two.startEmpty(t)
	equal(t, get(second.WaitFirstSync(ctx, 100*time.Millisecond)), false)
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err := second.WaitFirstSync(short, time.Hour)
	equal(t, err != nil, true)
	edit := func(id string) peat.Edit { return peat.Put("t", id, fields{"limit": 10}, peat.AsDefault()) }
	versions := get(second.WriteMany(ctx, []peat.Edit{edit("a"), edit("a"), edit("b")}))
	equal(t, []int{len(versions[0]), len(versions[1]), len(versions[2])}, []int{16, 0, 16})
	var state *peat.SyncState
	waitFor(t, "unsent writes", func() bool { state = get(second.SyncState(ctx)); return state.Unsent == 2 })
	isRecent := state.UnsentAge > 0 && state.UnsentAge < time.Hour
	equal(t, []any{state.FirstSync, isRecent, state.Peers[0].IsUpToDate}, []any{peat.FirstSyncWaiting, true, false})
	equal(t, []any{state.UnsentReason, state.NotAtHub == nil}, []any{peat.UnsentOffline, true})
	one.start()
	one.connect(t, two)
	equal(t, get(second.WaitFirstSync(ctx, timeout)), true)
	equal(t, string(get(second.Get(ctx, "t", "a")).JSON), `{"limit":20}`)
	var peer peat.Peer
	waitFor(t, "the peer", func() bool { peer = get(second.SyncState(ctx)).Peers[0]; return peer.IsUpToDate })
	equal(t, []any{peer.Name, peer.IsConnected, time.Since(peer.LastSeen) < time.Hour}, []any{"harbour", true, true})
}

func TestWatchOnANewNodeReportsOnlyWhatTheMeshLacksAsDeleted(t *testing.T) {
	t.Parallel()
	one, two := newPair(t)
	client := two.client(t)
	get(client.Put(t.Context(), "ships", "kept", fields{}, peat.StoredBy(1)))
	restore := one.cut(t)
	put(t, client, "lost")
	watcher := newWatcher(t, client, ships)
	watcher.expect("upserted kept {}", "upserted lost {}", "snapshot complete")
	two.kill()
	two.startEmpty(t)
	for _, id := range []string{"new", "newer"} {
		put(t, client, id)
		equal(t, len(watcher.expect("upserted "+id+" {}").Token), 0)
	}
	restore()
	for {
		event, err, _ := watcher.next()
		if must(t, err); event.Type == peat.Deleted {
			equal(t, event.ID, "lost")
			break
		}
	}
	put(t, client, "last")
	equal(t, len(watcher.expect("upserted last {}").Token) > 0, true)
}

func TestAgentOnANewNodeExecutesNoCommandAgain(t *testing.T) {
	t.Parallel()
	one, two := newPair(t)
	hub, recorder := one.client(t), recorder{t: t}
	two.kill()
	restore := one.cut(t)
	for _, id := range []string{"a", "b", "c"} {
		send(t, hub, peat.Command{ID: id, Target: "*", Type: "note"})
	}
	for _, id := range []string{"a", "b"} {
		get(hub.Put(t.Context(), "command_results", "aurora:"+id, peat.Result{AgentID: "aurora", CommandID: id, State: peat.Completed}))
	}
	two.startEmpty(t)
	defer recorder.run(two.client(t), "aurora", nil)()
	restore()
	expectResult(t, hub, "aurora", "c", peat.Completed, "", "{}")
	recorder.has("aurora c")
}

func TestRepeatedClaimDoesNotTakeAnotherResultForItsOwn(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	hub, recorder := node.client(t), recorder{t: t}
	var hasLost atomic.Bool
	proxy := newProxy(t, node, func(message []byte) bool {
		loses := bytes.Contains(message, []byte("EXECUTING")) && !hasLost.Swap(true)
		if loses {
			get(hub.Put(t.Context(), "command_results", "aurora:a", peat.Result{State: peat.Completed}))
		}
		return loses
	})
	for _, id := range []string{"a", "b"} {
		send(t, hub, peat.Command{ID: id, Target: "*", Type: "note"})
		if id == "a" {
			defer recorder.run(proxy.client(t), "aurora", nil)()
			waitFor(t, "the claim", hasLost.Load)
		}
	}
	expectResult(t, hub, "aurora", "b", peat.Completed, "", "{}")
	recorder.has("aurora b")
}

func TestIncrementsAndAppendsAddUpAndConflictsAreRead(t *testing.T) {
	t.Parallel()
	one, two := newPair(t)
	first, second, ctx := one.client(t), two.client(t), t.Context()
	must(t, first.SetMergeRules(ctx, "t", map[peat.Field]peat.MergeRule{"count": peat.Counter}))
	get(first.Put(ctx, "t", "a", fields{"count": 10, "by": "", "note": ""}, peat.StoredBy(1)))
	waitFor(t, "the rule", func() bool { return policy(t, second, "t").Config != nil })
	take := func(count int64, name string, note any) peat.Changes {
		increment, log := map[peat.Field]int64{"count": -count}, map[peat.Field]any{"log": name}
		return peat.Changes{Merge: fields{"by": name, "note": note}, Increment: increment, Append: log}
	}
	restore := one.cut(t)
	get(first.Update(ctx, "t", "a", take(2, "Ann", nil)))
	get(second.WriteMany(ctx, []peat.Edit{peat.Update("t", "a", take(3, "Bo", "wet"))}))
	restore()
	var lost []peat.Conflict
	waitFor(t, "conflicts", func() bool { lost = get(first.Conflicts(ctx, "t", "a")); return len(lost) == 2 })
	equal(t, []string{lost[0].Path, string(lost[0].JSON), lost[1].Path, string(lost[1].JSON)}, []string{"/by", `"Ann"`, "/note", ""})
	equal(t, []any{lost[0].EndpointIDPrefix, time.Since(lost[0].Written) < time.Hour}, []any{one.logged(`endpoint=(\w{10})`), true})
	var value struct {
		Count int
		Log   []string
	}
	must(t, get(first.Get(ctx, "t", "a")).Decode(&value))
	equal(t, []any{value.Count, slices.Sorted(slices.Values(value.Log))}, []any{5, []string{"Ann", "Bo"}})
	_, err := first.Conflicts(ctx, "t", "none")
	equal(t, errors.Is(err, peat.ErrNotFound), true)
}

func TestIncrementIsSentOnce(t *testing.T) {
	t.Parallel()
	node, ctx := newNode(t), t.Context()
	direct, lossy := node.client(t), newProxy(t, node, func([]byte) bool { return true }).client(t)
	must(t, direct.SetMergeRules(ctx, "t", map[peat.Field]peat.MergeRule{"count": peat.Counter}))
	_, err := lossy.Update(ctx, "t", "a", peat.Changes{Increment: map[peat.Field]int64{"count": 1}})
	equal(t, errors.Is(err, peat.ErrUnavailable), true)
	equal(t, string(get(direct.Get(ctx, "t", "a")).JSON), `{"count":1}`)
}

func TestMergeRulesKeepTheRestOfThePolicy(t *testing.T) {
	t.Parallel()
	client, ctx := newNode(t).client(t), t.Context()
	config := &sidecarv1.CollectionConfig{Collection: "t", DeletionPolicy: sidecarv1.DeletionPolicy_DELETION_POLICY_IMMUTABLE}
	get(client.Sidecar.SetCollectionConfig(ctx, &sidecarv1.SetCollectionConfigRequest{Config: config}))
	for _, collection := range []string{"t", "alerts", "other"} {
		before := policy(t, client, collection)
		must(t, client.SetMergeRules(ctx, collection, map[peat.Field]peat.MergeRule{"at": peat.Whole}))
		after := policy(t, client, collection)
		equal(t, []any{proto.Equal(after.Effective, before.Effective), after.Config.MergeRules[0].Path}, []any{true, "/at"})
	}
	refused(t, "at: sum is not one of the rules", client.SetMergeRules(ctx, "t", map[peat.Field]peat.MergeRule{"at": "sum"}))
}

func TestNodeThatHoldsLessSaysSo(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	_, site := newPair(t)
	client := site.client(t)
	for _, id := range []string{"aurora:1", "borealis:1"} {
		get(client.Put(ctx, "logs", id, fields{}))
	}
	nextState, stopView := iter.Pull2(client.View(ctx, "logs", peat.Selection{}))
	defer stopView()
	state, _, _ := nextState()
	equal(t, []any{len(state.Documents), state.IsPartial}, []any{2, false})
	var seen []any
	for event, err := range client.Watch(ctx, &peat.WatchRequest{Collections: []string{"logs"}}) {
		must(t, err)
		if event.Type != peat.Upserted {
			seen = append(seen, event.ID, event.IsPartial)
		}
		if event.Type == peat.SnapshotComplete && event.IsPartial {
			break
		} else if event.Type == peat.SnapshotComplete {
			site.kill()
			site.flags = append(site.flags, "--hold", "*:aurora")
			site.start()
		}
	}
	equal(t, seen, []any{"", false, "borealis:1", true, "", true})
	for !state.IsPartial {
		state, _, _ = nextState()
	}
	equal(t, ids(state.Documents), []string{"aurora:1"})
	waitFor(t, "a covering peer", func() bool { return get(client.SyncState(ctx)).IsCovered })
	equal(t, get(client.SyncState(ctx)).Hold, []string{"*:aurora"})
}
