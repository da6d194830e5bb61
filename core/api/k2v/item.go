package k2v

import (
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

func (r *request) readItem() error {
	f, err := parseAccept(r.http.Header)
	if err != nil {
		return err
	}
	item, err := r.Items.Read(r.ctx, r.itemKey())
	if err != nil {
		return err
	}
	return r.sendItem(f, item)
}

func (r *request) pollItem() error {
	f, err := parseAccept(r.http.Header)
	if err != nil {
		return err
	}
	seen, err := k2v.ParseToken(r.params.Get("causality_token"))
	if err != nil {
		return err
	}
	limit, err := parsePollTimeout(r.params.Get("timeout"))
	if err != nil {
		return err
	}
	item, err := r.Items.PollItem(r.ctx, r.itemKey(), seen, limit)
	if err != nil {
		return err
	}
	return r.sendItem(f, item)
}

// sendItem responds with an item's values in a format that the client accepts.
func (r *request) sendItem(f acceptedFormats, item k2v.Item) error {
	r.setCausalityTokenHeader(item.Context)
	switch one := len(item.Values) == 1; {
	case f.raw && one && item.Values[0].Deleted:
		return r.sendEmpty(http.StatusNoContent)
	case f.raw && one:
		return r.sendBody(http.StatusOK, "application/octet-stream", item.Values[0].Bytes)
	case !f.json:
		r.writeHeader(http.StatusConflict, 0)
		return nil
	}
	return r.sendJSON(http.StatusOK, encodeValues(item.Values))
}

// encodeValues returns the JSON representation of values: base64, or null for a tombstone.
func encodeValues(values []k2v.Value) [][]byte {
	list := make([][]byte, len(values))
	for i, v := range values {
		list[i] = v.Bytes
	}
	return list
}

func (r *request) setCausalityTokenHeader(seen crdt.Context) {
	r.w.Header().Set(CausalityTokenHeader, k2v.EncodeToken(seen))
}

func (r *request) insertItem() error {
	b, err := r.readBody("value", r.Items.ValueMax())
	if err != nil {
		return err
	}
	return r.writeValue(k2v.Value{Bytes: b})
}

func (r *request) deleteItem() error {
	if _, err := r.readBody("body of a DeleteItem", 0); err != nil {
		return err
	}
	return r.writeValue(k2v.Value{Deleted: true})
}

// writeValue writes a value with the request's causality token and condition, if any. The response includes a
// token if no concurrent values remain, or if the condition failed.
func (r *request) writeValue(v k2v.Value) error {
	w := k2v.Write{Key: r.itemKey(), Value: v}
	w.UseReserve = r.http.Header.Get(UseReserveHeader) == "true" && string(r.verified.Key) == string(r.ReserveKey)
	condition, token, err := r.parseCondition(v)
	if err != nil {
		return err
	}
	if token != "" {
		if w.Seen, err = k2v.ParseToken(token); err != nil {
			return err
		}
	}

	done, err := r.reserveQuota(w)
	if err != nil {
		return err
	}
	defer done()

	var seen crdt.Context
	if condition == nil {
		seen, err = r.Items.Insert(r.ctx, w)
	} else {
		seen, err = r.Items.InsertIf(r.ctx, w, *condition)
	}

	// A client whose condition has failed also gets the token, with which it can try again.
	if failed := (*k2v.PreconditionFailed)(nil); errors.As(err, &failed) {
		seen = failed.Seen
	}
	if seen != nil {
		r.setCausalityTokenHeader(seen)
	}
	if err != nil {
		return err
	}
	return r.sendEmpty(http.StatusNoContent)
}
