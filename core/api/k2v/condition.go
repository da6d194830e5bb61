package k2v

import (
	"crypto/sha256"
	"encoding/json"
	"strings"

	"granary/core/lib/crdt"
	"granary/core/store/k2v"
)

// parseCondition returns the condition of a write, or nil if it is unconditional, and its causality token.
func (r *request) parseCondition(v k2v.Value) (condition *k2v.Condition, token string, err error) {
	h := r.http.Header
	match, absent := h.Values("If-Match"), h.Values("If-None-Match")
	token = h.Get(CausalityTokenHeader)
	switch {
	case len(match)+len(absent) == 0:
		return nil, token, nil
	case len(match)+len(absent) > 1 || token != "":
		return nil, "", badRequest("headers: send only one of If-Match, If-None-Match and %s", CausalityTokenHeader)
	case len(absent) == 1 && absent[0] != "*":
		return nil, "", badRequest("If-None-Match: want *")
	case len(match) == 1:
		token = strings.Trim(match[0], `"`)
		if token == "" || token == "*" {
			return nil, "", badRequest("If-Match: want a causality token")
		}
	}
	id, err := r.idempotencyID(token, v)
	return &k2v.Condition{Absent: len(absent) == 1, Request: id}, token, err
}

// idempotencyID derives an ID that is the same for all retries of a request from the Amz-Sdk-Invocation-Id
// header, which AWS SDKs send. It returns the zero ID if the header is absent.
func (r *request) idempotencyID(token string, v k2v.Value) (id crdt.WriteID, err error) {
	given := r.http.Header.Get("Amz-Sdk-Invocation-Id")
	if given == "" {
		return id, nil
	}
	text, err := json.Marshal([]any{given, r.signer.Key.ID, r.itemKey(), token, v})
	sum := sha256.Sum256(text)
	copy(id[:], sum[:])
	return id, err
}

// rejectBatchCondition rejects conditional headers on a batch write. Ignoring them could lose data for a
// client that relies on the condition.
func (r *request) rejectBatchCondition() error {
	if h := r.http.Header; r.op.writes && r.pk == "" && len(h["If-Match"])+len(h["If-None-Match"]) > 0 {
		return badRequest("headers: only InsertItem and DeleteItem support conditions")
	}
	return nil
}
