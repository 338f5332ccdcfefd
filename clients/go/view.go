// Keeping the result of a query up to date.

package peat

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"iter"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// ViewState is the result of a query.
type ViewState struct {
	Documents []*Document
	// IsCurrent is false while the node does not answer. The documents may be outdated then.
	IsCurrent bool
	// IsPartial is set if the node is a partial replica (--hold) that may lack selected documents.
	IsPartial bool
}

// View reports the whole result of Find, and again whenever it has changed, until ctx ends or you leave the loop. A slow
// reader gets only the latest. It keeps every document that matches in memory, also those beyond the limit.
func (c *Client) View(ctx context.Context, collection string, selection Selection) iter.Seq2[*ViewState, error] {
	return func(yield func(*ViewState, error) bool) {
		if err := selection.check(); err != nil {
			yield(nil, err)
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		request := &WatchRequest{Collections: []string{collection}, IdPrefix: selection.Prefix}
		if selection.Query != nil {
			// Nodes that cannot report what leaves a query do not know In either, and refuse this one.
			request.Query = Or(selection.Query, Field("id").In())
		}
		v := &view{Selection: selection, entries: map[string]*entry{}}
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
			if state := v.state(); state != nil && !state.equals(last) {
				if last = state; !yield(&ViewState{slices.Clone(state.Documents), state.IsCurrent, state.IsPartial}, nil) {
					return
				}
			}
		}
	}
}

func (s *ViewState) equals(other *ViewState) bool {
	isSame := func(a, b *Document) bool { return a.ID == b.ID && bytes.Equal(a.Version, b.Version) }
	return other != nil && s.IsCurrent == other.IsCurrent && s.IsPartial == other.IsPartial &&
		slices.EqualFunc(s.Documents, other.Documents, isSame)
}

type view struct {
	Selection
	mutex                         sync.Mutex
	entries                       map[string]*entry
	isComplete, isLost, isPartial bool
}

// apply reports whether there is a state to show.
func (v *view) apply(event *Event) bool {
	v.mutex.Lock()
	defer v.mutex.Unlock()
	switch event.Type {
	case Upserted:
		v.entries[event.ID] = newEntry(&event.Document, v.OrderBy)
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
func (v *view) state() *ViewState {
	v.mutex.Lock()
	entries, isComplete, isLost, isPartial := slices.Collect(maps.Values(v.entries)), v.isComplete, v.isLost, v.isPartial
	v.mutex.Unlock()
	if !isComplete && !isLost {
		return nil
	}
	slices.SortFunc(entries, func(a, b *entry) int {
		order := cmp.Or(a.key.compare(b.key), cmp.Compare(a.ID, b.ID))
		if v.Descending && (a.key == missing) == (b.key == missing) {
			return -order
		}
		return order
	})
	state := &ViewState{IsCurrent: !isLost, IsPartial: isPartial}
	for _, entry := range entries[:min(len(entries), cmp.Or(v.Limit, len(entries)))] {
		state.Documents = append(state.Documents, entry.Document)
	}
	return state
}

// entry is a document with what orders it, as ListRequest.order_by does.
type entry struct {
	*Document
	key *key
}

// key orders values by their types first.
type key struct {
	rank int
	// number keeps every integer of 64 bits.
	number big.Float
	text   string
	// parts are the elements of a list, or the names and values of an object.
	parts []*key
}

// missing is the key of documents without the field.
var missing = &key{rank: 7}

func (k *key) compare(other *key) int {
	if order := cmp.Or(cmp.Compare(k.rank, other.rank), k.number.Cmp(&other.number), cmp.Compare(k.text, other.text)); order != 0 {
		return order
	}
	return slices.CompareFunc(k.parts, other.parts, (*key).compare)
}

func newEntry(document *Document, orderBy Field) *entry {
	result := &entry{document, missing}
	var value any
	if orderBy == "" || document.Decode(&value) != nil {
		return result
	}
	for _, name := range strings.Split(orderBy.pointer(), "/")[1:] {
		name = strings.ReplaceAll(strings.ReplaceAll(name, "~1", "/"), "~0", "~")
		fields, _ := value.(map[string]any)
		elements, _ := value.([]any)
		index, _ := strconv.Atoi(name)
		if field, ok := fields[name]; ok {
			value = field
		} else if name == strconv.Itoa(index) && index >= 0 && index < len(elements) {
			value = elements[index]
		} else {
			return result
		}
	}
	return &entry{document, newKey(value)}
}

func newKey(value any) *key {
	result := &key{}
	switch value := value.(type) {
	case bool:
		result.rank = map[bool]int{false: 1, true: 2}[value]
	case json.Number:
		result.rank = 3
		result.number.SetString(value.String())
	case string:
		result.rank, result.text = 4, value
	case []any:
		result.rank = 5
		for _, element := range value {
			result.parts = append(result.parts, newKey(element))
		}
	case map[string]any:
		result.rank = 6
		for _, name := range slices.Sorted(maps.Keys(value)) {
			result.parts = append(result.parts, newKey(name), newKey(value[name]))
		}
	}
	return result
}
