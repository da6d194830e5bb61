package client

import (
	"context"
	"errors"
)

// Update reads an item, merges its values into one, and writes the result with the token of the read. Values
// written concurrently are kept until a later Update merges them, so no write is lost and no client blocks.
// merge receives the current values, or none if the item was never written. A nil result deletes the item.
//
// Errors: the errors of Read and Insert.
func (c *Client) Update(ctx context.Context, pk, sk string, merge func([]Value) Value) (CausalityToken, error) {
	item, err := c.Read(ctx, pk, sk)
	if err != nil && !errors.Is(err, ErrNoSuchItem) {
		return "", err
	}
	return c.Insert(ctx, pk, sk, item.Token, merge(item.Values))
}
