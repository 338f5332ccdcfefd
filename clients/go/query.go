// Building queries, and listing the documents that they select.

package peat

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

// Query is a condition on documents, from Field, And, Or and Not.
type Query = sidecarv1.SubscriptionQuery

// Field names a field of documents: state, position.lat, crew.0, or lines.*.part for that of any element or
// member. A name with a dot needs a JSON Pointer: /hosts/a.example. Lt, Le, Gt and Ge compare two numbers,
// strings or times, and match nothing else.
type Field string

func (f Field) pointer() string {
	if strings.HasPrefix(string(f), "/") {
		return string(f)
	}
	return "/" + strings.NewReplacer("~", "~0", "/", "~1", ".", "/").Replace(string(f))
}

// operand is the JSON of a value. If it has none, the node refuses the query.
func operand(value any) string {
	text, err := encode(value)
	if err != nil {
		return err.Error()
	}
	return text
}

func (f Field) compared(value any) *sidecarv1.QueryCmp {
	return &sidecarv1.QueryCmp{Path: f.pointer(), Value: operand(value)}
}

// Eq matches if the field equals value.
func (f Field) Eq(value any) *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_Eq{Eq: &sidecarv1.QueryEq{Path: f.pointer(), Value: operand(value)}}}
}

// Lt matches if the field is less than value.
func (f Field) Lt(value any) *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_Lt{Lt: f.compared(value)}}
}

// Le matches if the field is at most value.
func (f Field) Le(value any) *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_Le{Le: f.compared(value)}}
}

// Gt matches if the field is greater than value.
func (f Field) Gt(value any) *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_Gt{Gt: f.compared(value)}}
}

// Ge matches if the field is at least value.
func (f Field) Ge(value any) *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_Ge{Ge: f.compared(value)}}
}

// In matches if the field equals one of values. A single slice stands for its elements.
func (f Field) In(values ...any) *Query {
	var elements []json.RawMessage
	if len(values) == 1 && reflect.ValueOf(values[0]).Kind() == reflect.Slice && decode([]byte(operand(values[0])), &elements) == nil {
		values = nil
		for _, element := range elements {
			values = append(values, element)
		}
	}
	in := &sidecarv1.QueryIn{Path: f.pointer()}
	for _, value := range values {
		in.Values = append(in.Values, operand(value))
	}
	return &Query{Q: &sidecarv1.SubscriptionQuery_In{In: in}}
}

// Contains matches if the field is a list or a set with this element.
func (f Field) Contains(element any) *Query {
	contains := &sidecarv1.QueryContains{Path: f.pointer(), Value: operand(element)}
	return &Query{Q: &sidecarv1.SubscriptionQuery_Contains{Contains: contains}}
}

// Exists matches if the field has any value, null too.
func (f Field) Exists() *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_Exists{Exists: &sidecarv1.QueryExists{Path: f.pointer()}}}
}

// And matches if all clauses do.
func And(clauses ...*Query) *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_And{And: &sidecarv1.QueryAnd{Clauses: clauses}}}
}

// Or matches if one of the clauses does.
func Or(clauses ...*Query) *Query {
	return &Query{Q: &sidecarv1.SubscriptionQuery_Or{Or: &sidecarv1.QueryOr{Clauses: clauses}}}
}

// Not matches if query does not.
func Not(query *Query) *Query { return &Query{Q: &sidecarv1.SubscriptionQuery_Not{Not: query}} }

// Selection chooses documents for Find and View. The zero value chooses all, in ascending order of their ids.
type Selection struct {
	// Prefix selects the documents whose id begins with it. The node reads no other documents.
	Prefix string
	Query  *Query
	// OrderBy is the field to sort by. Documents without it come last.
	OrderBy    Field
	Descending bool
	// Limit is the maximum number of documents in the result; 0 means no limit.
	Limit int
	// IgnoreCase sorts strings as their lower case.
	IgnoreCase bool
	// OnlyConflicts chooses the documents that have Conflicts. Only for Find.
	OnlyConflicts bool
}

func (s Selection) check() error {
	if s.Limit < 0 {
		return invalid("Limit: %d is negative", s.Limit)
	}
	return nil
}

// hasWildcard reports whether a path has a *, which an earlier release takes for a name.
func hasWildcard(query *Query) bool {
	if query == nil {
		return false
	}
	found := false
	// It never fails, because the function does not.
	_ = protorange.Range(query.ProtoReflect(), func(values protopath.Values) error {
		last := values.Index(-1)
		if field := last.Step.FieldDescriptor(); field != nil && field.Name() == "path" {
			found = found || slices.Contains(strings.Split(last.Value.String(), "/"), "*")
		}
		return nil
	})
	return found
}

// Find reads the documents of a collection that selection chooses. It ends after an error.
func (c *Client) Find(ctx context.Context, collection string, selection Selection) iter.Seq2[*Document, error] {
	return func(yield func(*Document, error) bool) {
		request := &nodev1.ListRequest{Collection: collection, PageSize: maxItems, IncludeDocuments: true}
		request.IdPrefix, request.Query, request.Descending = selection.Prefix, selection.Query, selection.Descending
		if selection.OrderBy != "" {
			request.OrderBy, request.Paged = selection.OrderBy.pointer(), true
		}
		request.IgnoreCase, request.OnlyConflicts = selection.IgnoreCase, selection.OnlyConflicts
		for count := 0; selection.Limit == 0 || count != selection.Limit; {
			page, err := c.page(ctx, request, selection, count)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, found := range page.Documents {
				if !yield(&Document{collection, found.DocId, json.RawMessage(found.GetJsonData()), found.Version, found.Incomplete}, nil) {
					return
				}
			}
			count += len(page.Documents)
			if request.PageToken = page.NextPageToken; len(request.PageToken) == 0 {
				return
			}
		}
	}
}

// hasWarnedOfPart keeps the warning to one for each process.
var hasWarnedOfPart atomic.Bool

// page reads the page after count documents, and fails if it is not what selection asks for.
func (c *Client) page(ctx context.Context, request *nodev1.ListRequest, selection Selection, count int) (*nodev1.ListResponse, error) {
	if err := selection.check(); err != nil {
		return nil, err
	}
	isLast := selection.Limit > 0 && selection.Limit-count <= maxItems
	if count == 0 && (selection.IgnoreCase || selection.OnlyConflicts || hasWildcard(selection.Query)) {
		if err := c.requireRevision(ctx, "*, IgnoreCase and OnlyConflicts"); err != nil {
			return nil, err
		}
	}
	// The size of a page counts the documents without conflicts too.
	if isLast && !selection.OnlyConflicts {
		request.PageSize = uint32(selection.Limit - count)
	}
	page, err := c.Node.List(ctx, request)
	switch {
	case err != nil:
		return nil, err
	case len(page.Documents) > 0 && page.Scanned == 0 && selection != Selection{Limit: selection.Limit}:
		return nil, &Error{Code: connect.CodeUnimplemented, Message: "this node ignores prefix, query and order: upgrade it"}
	case page.LeftOut > 0 && !isLast:
		message := fmt.Sprintf("this node sorts at most %d documents: set a limit, or upgrade it", maxItems)
		return nil, &Error{Code: connect.CodeOutOfRange, Message: message}
	case page.Undecrypted > 0:
		slog.Warn("peat: the node cannot decrypt documents for the query", "collection", request.Collection, "count", page.Undecrypted)
	}
	if isLast {
		page.Documents = page.Documents[:min(len(page.Documents), selection.Limit-count)]
	}
	if page.Partial {
		warnOfPart(request.Collection)
	}
	return page, nil
}

// warnOfPart logs once in a process that a result may lack documents.
func warnOfPart(collection string) {
	if !hasWarnedOfPart.Swap(true) {
		slog.Warn("peat: the node is a partial replica (--hold) or has quarantined or lost documents, so this list and others may be incomplete", "collection", collection)
	}
}
