// Keeping the result of a query up to date.

package peat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
)

// ViewState is the result of a query.
type ViewState struct {
	Documents []*Document
	// IsCurrent is false while the node does not answer. The documents may be outdated then.
	IsCurrent bool
	// IsPartial is set if the node may lack selected documents or their latest versions: it is a partial replica
	// (--hold), or some are quarantined or lost.
	IsPartial bool
}

// View reports the whole result of Find, and again whenever it has changed, until ctx ends or you leave the loop. A slow
// reader gets only the latest. With a limit of up to 10,000, it keeps only so many documents in memory.
func (c *Client) View(ctx context.Context, collection string, selection Selection) iter.Seq2[*ViewState, error] {
	return func(yield func(*ViewState, error) bool) {
		if err := selection.check(); err != nil {
			yield(nil, err)
			return
		}
		if selection.OnlyConflicts {
			yield(nil, invalid("a view has no OnlyConflicts: use Find"))
			return
		}
		if selection.IgnoreCase {
			if err := c.requireRevision(ctx, "IgnoreCase"); err != nil {
				yield(nil, err)
				return
			}
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		request := &WatchRequest{Collections: []string{collection}, IdPrefix: selection.Prefix}
		request.View = &nodev1.View{Descending: selection.Descending, Limit: uint32(min(selection.Limit, math.MaxInt32))}
		request.View.IgnoreCase = selection.IgnoreCase
		if selection.OrderBy != "" {
			request.View.OrderBy = selection.OrderBy.pointer()
		}
		if selection.Query != nil {
			// Nodes that cannot report what leaves a query do not know In either, and refuse this one.
			request.Query = Or(selection.Query, Field("id").In())
		}
		v := &view{limit: selection.Limit, found: c.Find(ctx, collection, selection), entries: map[string]*Event{}}
		changed, ended := make(chan struct{}, 1), make(chan error, 1)
		go func() {
			for event, err := range c.WatchWithConnection(ctx, request) {
				if err != nil {
					ended <- err
				} else if v.apply(event) && len(changed) == 0 {
					changed <- struct{}{}
				}
			}
		}()
		var last *ViewState
		for {
			select {
			case err := <-ended:
				yield(nil, err)
				return
			case <-changed:
			}
			state, err := v.state()
			if err != nil {
				yield(nil, err)
				return
			}
			if state != nil && !state.equals(last) {
				if last = state; !yield(&ViewState{slices.Clone(state.Documents), state.IsCurrent, state.IsPartial}, nil) {
					return
				}
			}
		}
	}
}

func (s *ViewState) equals(other *ViewState) bool {
	isSame := func(a, b *Document) bool {
		return a.ID == b.ID && bytes.Equal(a.Version, b.Version) && a.IsIncomplete == b.IsIncomplete
	}
	return other != nil && s.IsCurrent == other.IsCurrent && s.IsPartial == other.IsPartial &&
		slices.EqualFunc(s.Documents, other.Documents, isSame)
}

type view struct {
	limit int
	// found lists the result, and documents is the last one.
	found     iter.Seq2[*Document, error]
	documents []*Document

	mutex                         sync.Mutex
	entries                       map[string]*Event
	isComplete, isLost, isPartial bool
}

// apply reports whether there is a state to show.
func (v *view) apply(event *Event) bool {
	v.mutex.Lock()
	defer v.mutex.Unlock()
	switch event.Type {
	case Upserted:
		v.entries[event.ID] = event
	case Deleted:
		delete(v.entries, event.ID)
	case SnapshotComplete:
		v.isComplete, v.isPartial = true, event.IsPartial
	default:
		v.isLost = event.Type == Lost
	}
	return v.isComplete || v.isLost
}

// state is nil during the first snapshot.
func (v *view) state() (*ViewState, error) {
	v.mutex.Lock()
	entries, isComplete, isLost, isPartial := slices.Collect(maps.Values(v.entries)), v.isComplete, v.isLost, v.isPartial
	v.mutex.Unlock()
	if !isComplete && !isLost {
		return nil, nil
	}
	slices.SortFunc(entries, func(a, b *Event) int { return cmp.Compare(a.sortKey, b.sortKey) })
	if len(entries) == 0 || entries[0].sortKey != "" {
		v.documents = nil
		for _, entry := range entries[:min(len(entries), cmp.Or(v.limit, len(entries)))] {
			v.documents = append(v.documents, &entry.Document)
		}
	} else if !isLost {
		// A node of an earlier release sorts only lists.
		if err := v.list(); err != nil && !errors.Is(err, ErrUnavailable) {
			return nil, err
		}
	}
	return &ViewState{v.documents, !isLost, isPartial}, nil
}

func (v *view) list() error {
	var documents []*Document
	for document, err := range v.found {
		if err != nil {
			return err
		}
		documents = append(documents, document)
	}
	v.documents = documents
	return nil
}
