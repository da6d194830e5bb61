package importer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/rt/outbound"
)

// Limits of a request to Garage's admin API.
const (
	garageTimeout     = time.Minute
	garageResponseMax = 32 << 20
	garageListMax     = 10_000 // Garage truncates its lists of keys and buckets at this length
)

var errNoSuchGarageKey = errors.New("no such access key")

// GarageAdminClient is a read-only client for the admin API of Garage 2.
type GarageAdminClient struct {
	HTTP  outbound.Client
	URL   string
	Token string // needs ListKeys, GetKeyInfo, ListBuckets, GetBucketInfo and GetNodeStatistics
}

// garageKey is an access key, as returned by GetKeyInfo.
type garageKey struct {
	ID          string `json:"accessKeyId"`
	Secret      string `json:"secretAccessKey"`
	Name        string
	Expiration  time.Time // zero if the key never expires
	Expired     bool
	Permissions struct{ CreateBucket bool }
}

// garageBucket is a bucket, as returned by ListBuckets and GetBucketInfo. It can have any number of names, including
// none.
type garageBucket struct {
	ID            string
	GlobalAliases []string
	LocalAliases  []garageLocalAlias // from ListBuckets; GetBucketInfo omits those of keys without permissions
	Keys          []garageGrant
	WebsiteConfig *struct{ IndexDocument, ErrorDocument string } // nil unless the bucket is a public website
	Quotas        struct{ MaxSize, MaxObjects *int64 }           // nil means no limit

	Objects, UnfinishedMultipartUploads int64 // counters, which lag behind writes
}

// garageGrant holds an access key's permissions on a bucket. None of them implies another.
type garageGrant struct {
	Key         string          `json:"accessKeyId"`
	Permissions bucketapi.Grant // Garage has the same names for read, write and owner
}

// garageLocalAlias is a name that a bucket has for one access key only.
type garageLocalAlias struct {
	Key   string `json:"accessKeyId"`
	Alias string
}

// localAliases returns the names that the bucket has for single keys, sorted.
func (b *garageBucket) localAliases() (names []string) {
	for _, a := range b.LocalAliases {
		names = append(names, a.Alias)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// aliasOf returns a name that the bucket has for the given key only, or "".
func (b *garageBucket) aliasOf(key string) string {
	if n := slices.IndexFunc(b.LocalAliases, func(a garageLocalAlias) bool { return a.Key == key }); n >= 0 {
		return b.LocalAliases[n].Alias
	}
	return ""
}

// aliases returns all names of the bucket, starting with the global ones.
func (b *garageBucket) aliases() []string {
	local := slices.DeleteFunc(b.localAliases(), b.hasGlobalAlias)
	return append(slices.Sorted(slices.Values(b.GlobalAliases)), local...)
}

func (b *garageBucket) hasGlobalAlias(name string) bool {
	return slices.Contains(b.GlobalAliases, name)
}

// grantOf returns a key's grant on the bucket, which is empty if there is none.
func (b *garageBucket) grantOf(key string) garageGrant {
	if n := slices.IndexFunc(b.Keys, func(g garageGrant) bool { return g.Key == key }); n >= 0 {
		return b.Keys[n]
	}
	return garageGrant{}
}

// readGarageList returns all keys or buckets, with the fields of two calls: list returns them all, and info, which
// ends before the ID, describes one.
func readGarageList[T any](ctx context.Context, g GarageAdminClient, list, info string) ([]*T, error) {
	var entries []json.RawMessage
	err := g.get(ctx, list, &entries)
	if len(entries) >= garageListMax {
		err = fmt.Errorf("%s is truncated at %d entries: import without --garage-admin", list, garageListMax)
	}
	all := make([]*T, len(entries))
	for n := 0; n < len(entries) && err == nil; n++ {
		var entry struct{ ID string }
		err = errors.Join(json.Unmarshal(entries[n], &entry), json.Unmarshal(entries[n], &all[n]))
		if err == nil {
			err = g.get(ctx, info+url.QueryEscape(entry.ID), &all[n])
		}
	}
	if err != nil {
		return nil, fmt.Errorf("query the Garage 2 admin API at %s: %w", g.URL, err)
	}
	return all, nil
}

// Rows of the table statistics that Garage reports as text. It has no K2V table if it was built without that feature.
var (
	garageObjectRow = regexp.MustCompile(`(?m)^\s*object\s+\d+\s`)
	garageItemRow   = regexp.MustCompile(`(?m)^\s*k2v_item\s+(\S+)`)
)

// hasNoItems reports whether every node confirms that it stores no K2V items. The admin API reveals neither the
// buckets that have items nor whether the K2V API is enabled.
func (g GarageAdminClient) hasNoItems(ctx context.Context) bool {
	var nodes struct {
		Success map[string]struct{ Freeform string }
		Error   map[string]string
	}
	if g.get(ctx, "GetNodeStatistics?node=*", &nodes) != nil || len(nodes.Error) > 0 {
		return false
	}
	for _, node := range nodes.Success {
		row := garageItemRow.FindStringSubmatch(node.Freeform)
		hasItems := row != nil && row[1] != "0"
		if !garageObjectRow.MatchString(node.Freeform) || hasItems {
			return false
		}
	}
	return len(nodes.Success) > 0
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
		var errorBody struct{ Code, Message string }
		_ = body.Decode(&errorBody) // on failure, only the status is reported
		if resp.StatusCode == http.StatusNotFound && errorBody.Code == "NoSuchAccessKey" {
			return fmt.Errorf("%s: %w", call, errNoSuchGarageKey)
		}
		return fmt.Errorf("%s: %s: %.200q", call, resp.Status, errorBody.Message)
	}
	return body.Decode(out)
}
