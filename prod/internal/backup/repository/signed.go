package repository

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/kopia/kopia/repo/blob"
)

// signedBlob is a small file in which a command notes work that a later command need not repeat. It holds JSON,
// preceded by a MAC, so that neither damage nor the destination can exempt anything from that work.
type signedBlob struct {
	id blob.ID
	// location, if set, makes the file invalid in a copy of the backup elsewhere.
	location string
}

func (r *Repository) signBlob(b signedBlob, text []byte) []byte {
	mac := hmac.New(sha256.New, r.keys.GetHmacSecret())
	fmt.Fprintf(mac, "%s %q %s", b.id, b.location, text)
	return mac.Sum(nil)
}

// loadSigned decodes a signedBlob into value. It returns false if the blob is missing, unreadable or not authentic.
func (r *Repository) loadSigned(ctx context.Context, b signedBlob, value any) bool {
	data, err := r.storage.readBlob(ctx, b.id)
	if err != nil || len(data) <= sha256.Size {
		return false
	}
	mac, text := data[:sha256.Size], data[sha256.Size:]
	return hmac.Equal(mac, r.signBlob(b, text)) && json.Unmarshal(text, value) == nil
}

func (r *Repository) saveSigned(ctx context.Context, b signedBlob, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return r.storage.writeBlob(ctx, b.id, append(r.signBlob(b, text), text...))
}
