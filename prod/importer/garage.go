package importer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"granary/core/rt/outbound"
)

// Bounds of one request to Garage.
const (
	garageTimeout   = time.Minute
	garageAnswerMax = 32 << 20
	garageKeysMax   = 10_000 // where its list ends
)

// Garage is the admin API of Garage 2. It is only read.
type Garage struct {
	HTTP  outbound.Client
	URL   string
	Token string // it needs ListKeys and GetKeyInfo
}

// GarageKey is an access key, as GetKeyInfo describes it.
type GarageKey struct {
	ID          string `json:"accessKeyId"`
	Secret      string `json:"secretAccessKey"`
	Name        string
	Expiration  time.Time // zero: never
	Permissions struct{ CreateBucket bool }
	Buckets     []GarageGrant
}

// GarageGrant is what a key may do in a bucket.
type GarageGrant struct {
	ID string // of the bucket
	// GlobalAliases are the names of the bucket for all keys, LocalAliases those for this one.
	GlobalAliases, LocalAliases []string
	Permissions                 struct{ Read, Write, Owner bool }
}

// BucketID returns the id of the bucket that a name means for this key; empty if it has no such bucket.
func (k GarageKey) BucketID(name string) (id string) {
	for _, b := range k.Buckets {
		if slices.Contains(b.LocalAliases, name) {
			return b.ID
		}
		if slices.Contains(b.GlobalAliases, name) {
			id = b.ID
		}
	}
	return id
}

// Keys returns all access keys, with their secrets and grants.
func (g Garage) Keys(ctx context.Context) ([]GarageKey, error) {
	var list []struct{ ID string }
	err := g.get(ctx, "ListKeys", &list)
	if len(list) >= garageKeysMax {
		err = fmt.Errorf("it lists only %d keys: copy them with granary key import", garageKeysMax)
	}
	keys := make([]GarageKey, len(list))
	for n := 0; n < len(list) && err == nil; n++ {
		err = g.get(ctx, "GetKeyInfo?showSecretKey=true&id="+url.QueryEscape(list[n].ID), &keys[n])
	}
	if err != nil {
		return nil, fmt.Errorf("ask the admin API of Garage 2 at %s: %w", g.URL, err)
	}
	return keys, nil
}

func (g Garage) get(ctx context.Context, call string, out any) error {
	ctx, cancel := context.WithTimeout(ctx, garageTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(g.URL, "/")+"/v2/"+call, nil)
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+g.Token)
	answer, err := g.HTTP.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	body := json.NewDecoder(io.LimitReader(answer.Body, garageAnswerMax))
	if answer.StatusCode != http.StatusOK {
		var refusal struct{ Message string }
		_ = body.Decode(&refusal) // else the status must do
		return fmt.Errorf("%s: %s: %.200q", call, answer.Status, refusal.Message)
	}
	return body.Decode(out)
}
