// Counting documents and adding up their fields.

package peat

import (
	"context"
	"encoding/json"
	"log/slog"

	nodev1 "peat.mesh/clients/go/gen/peat/node/v1"
)

// Aggregation chooses what Aggregate counts and adds up. The zero value counts all documents.
type Aggregation struct {
	// Prefix and Query are as in Selection.
	Prefix string
	Query  *Query
	// Sum has the fields to add up.
	Sum []Field
	// GroupBy makes a group for each value of this field.
	GroupBy Field
}

// Group is the documents with one value.
type Group struct {
	// Value is empty if they lack the field, or without GroupBy.
	Value json.RawMessage
	Count int64
	Sums  map[Field]json.Number
	// IsPartial is set if the node may lack chosen documents: it is a partial replica (--hold), or some are quarantined
	// or lost.
	IsPartial bool
}

// Aggregate returns one group, or one for each value of GroupBy. The node reads all documents with the prefix.
func (c *Client) Aggregate(ctx context.Context, collection string, aggregation Aggregation) ([]Group, error) {
	request := &nodev1.AggregateRequest{Collection: collection, IdPrefix: aggregation.Prefix, Query: aggregation.Query}
	for _, field := range aggregation.Sum {
		request.Sum = append(request.Sum, field.pointer())
	}
	if aggregation.GroupBy != "" {
		request.GroupBy = aggregation.GroupBy.pointer()
	}
	response, err := c.Node.Aggregate(ctx, request)
	if err != nil {
		return nil, err
	}
	if response.Undecrypted > 0 {
		slog.Warn("peat: the node cannot decrypt documents", "collection", collection, "count", response.Undecrypted)
	}
	if response.Partial && len(response.Groups) == 0 {
		// No group can say it.
		warnOfPart(collection)
	}
	var groups []Group
	for _, found := range response.Groups {
		sums := map[Field]json.Number{}
		for i, sum := range found.Sums {
			sums[aggregation.Sum[i]] = json.Number(sum)
		}
		groups = append(groups, Group{json.RawMessage(found.GetValue()), int64(found.Count), sums, response.Partial})
	}
	return groups, nil
}
