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

// Limits of a request to Garage's admin API.
const (
	garageTimeout     = time.Minute
	garageResponseMax = 32 << 20
	garageKeysMax     = 10_000 // Garage truncates its key list at this length
)

// GarageAdminClient is a read-only client for the admin API of Garage 2.
type GarageAdminClient struct {
	HTTP  outbound.Client
	URL   string
	Token string // needs permission for ListKeys and GetKeyInfo
}

// GarageKey is an access key, as returned by GetKeyInfo.
type GarageKey struct {
	ID          string `json:"accessKeyId"`
	Secret      string `json:"secretAccessKey"`
	Name        string
	Expiration  time.Time // zero if the key never expires
	Permissions struct{ CreateBucket bool }
	Buckets     []GarageGrant
}

// GarageGrant holds an access key's permissions on one bucket.
type GarageGrant struct {
	ID string // bucket ID
	// GlobalAliases are the bucket's names for all access keys, and LocalAliases its names for this key only.
	GlobalAliases, LocalAliases []string
	Permissions                 struct{ Read, Write, Owner bool }
}

// BucketID resolves a bucket name for this access key, preferring local aliases. It returns "" if the key has
// no such bucket.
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
func (g GarageAdminClient) Keys(ctx context.Context) ([]GarageKey, error) {
	var list []struct{ ID string }
	err := g.get(ctx, "ListKeys", &list)
	if len(list) >= garageKeysMax {
		err = fmt.Errorf("the key list is truncated at %d keys: copy the keys with granary key import", garageKeysMax)
	}
	keys := make([]GarageKey, len(list))
	for n := 0; n < len(list) && err == nil; n++ {
		err = g.get(ctx, "GetKeyInfo?showSecretKey=true&id="+url.QueryEscape(list[n].ID), &keys[n])
	}
	if err != nil {
		return nil, fmt.Errorf("query the Garage 2 admin API at %s: %w", g.URL, err)
	}
	return keys, nil
}

func (g GarageAdminClient) get(ctx context.Context, call string, out any) error {
	ctx, cancel := context.WithTimeout(ctx, garageTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(g.URL, "/")+"/v2/"+call, nil)
	if err != nil {
		return err
	}

	r.Header.Set("Authorization", "Bearer "+g.Token)
	resp, err := g.HTTP.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	body := json.NewDecoder(io.LimitReader(resp.Body, garageResponseMax))
	if resp.StatusCode != http.StatusOK {
		var errorBody struct{ Message string }
		_ = body.Decode(&errorBody) // on failure, only the status is reported
		return fmt.Errorf("%s: %s: %.200q", call, resp.Status, errorBody.Message)
	}
	return body.Decode(out)
}
