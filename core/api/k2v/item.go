package k2v

import (
	"encoding/base64"
	"errors"
	"net/http"
	"strings"

	"granary/core/lib/crdt"
	"granary/core/store/k2v"
)

// acceptedFormats records the representations of an item that the client accepts.
type acceptedFormats struct{ raw, json bool }

// parseAccept parses the Accept header. Without the header, the client accepts only JSON.
func parseAccept(h http.Header) (acceptedFormats, error) {
	values := h.Values("Accept")
	if len(values) == 0 {
		return acceptedFormats{json: true}, nil
	}
	var f acceptedFormats
	for piece := range strings.SplitSeq(strings.Join(values, ","), ",") {
		name, _, _ := strings.Cut(piece, ";")
		switch strings.ToLower(strings.TrimSpace(name)) {
		case "application/json":
			f.json = true
		case "application/octet-stream":
			f.raw = true
		case "*/*", "application/*":
			f.raw, f.json = true, true
		}
	}
	if f == (acceptedFormats{}) {
		return f, newError("NotAcceptable", "Accept: want application/json, application/octet-stream or both")
	}
	return f, nil
}

func (c *request) readItem() error {
	f, err := parseAccept(c.http.Header)
	if err != nil {
		return err
	}
	item, err := c.Items.Read(c.ctx, c.itemKey())
	if err != nil {
		return err
	}
	return c.sendItem(f, item)
}

func (c *request) pollItem() error {
	f, err := parseAccept(c.http.Header)
	if err != nil {
		return err
	}
	seen, err := k2v.ParseToken(c.params.Get("causality_token"))
	if err != nil {
		return err
	}
	limit, err := parsePollTimeout(c.params.Get("timeout"))
	if err != nil {
		return err
	}
	item, err := c.Items.PollItem(c.ctx, c.itemKey(), seen, limit)
	if err != nil {
		return err
	}
	return c.sendItem(f, item)
}

// sendItem responds with an item's values in a format that the client accepts.
func (c *request) sendItem(f acceptedFormats, item k2v.Item) error {
	c.setCausalityTokenHeader(item.Context)
	switch one := len(item.Values) == 1; {
	case f.raw && one && item.Values[0].Deleted:
		return c.sendEmpty(http.StatusNoContent)
	case f.raw && one:
		return c.sendBody(http.StatusOK, "application/octet-stream", item.Values[0].Bytes)
	case !f.json:
		c.writeHeader(http.StatusConflict, 0)
		return nil
	}
	return c.sendJSON(http.StatusOK, encodeValues(item.Values))
}

// encodeValues returns the JSON representation of values: base64, or null for a tombstone.
func encodeValues(values []k2v.Value) []*string {
	list := make([]*string, len(values))
	for i, v := range values {
		if !v.Deleted {
			text := base64.StdEncoding.EncodeToString(v.Bytes)
			list[i] = &text
		}
	}
	return list
}

func (c *request) setCausalityTokenHeader(seen crdt.Context) {
	c.w.Header().Set(CausalityTokenHeader, k2v.EncodeToken(seen))
}

func (c *request) insertItem() error {
	b, err := c.readBody("value", c.Items.ValueMax())
	if err != nil {
		return err
	}
	return c.writeValue(k2v.Value{Bytes: b})
}

func (c *request) deleteItem() error {
	if _, err := c.readBody("body of a DeleteItem", 0); err != nil {
		return err
	}
	return c.writeValue(k2v.Value{Deleted: true})
}

// writeValue writes a value with the request's causality token and condition, if any. The response includes a
// token if no concurrent values remain, or if the condition failed.
func (c *request) writeValue(v k2v.Value) error {
	w := k2v.Write{Key: c.itemKey(), Value: v}
	condition, token, err := c.parseCondition(v)
	if err != nil {
		return err
	}
	if token != "" {
		if w.Seen, err = k2v.ParseToken(token); err != nil {
			return err
		}
	}
	done, err := c.reserveQuota(w)
	if err != nil {
		return err
	}
	defer done()
	var seen crdt.Context
	if condition == nil {
		seen, err = c.Items.Insert(c.ctx, w)
	} else {
		seen, err = c.Items.InsertIf(c.ctx, w, *condition)
	}
	if failed := (*k2v.PreconditionFailed)(nil); errors.As(err, &failed) {
		seen = failed.Seen
	}
	if seen != nil {
		c.setCausalityTokenHeader(seen)
	}
	if err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}
