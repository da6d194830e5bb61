package daemon

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"granary/core/layout"
	"granary/core/node"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/storage/datadir/provision"
	"granary/prod/internal/storage/refusal"
)

// DevBucket is the bucket created in a new --dev store.
const DevBucket = "demo"

// DevMailAddress is the address of the mail user of a --dev store.
const DevMailAddress = "demo@localhost"

const codeDevCredentials refusal.Code = "dev-credentials-damaged"

var errDevCredentials = errors.New("the credentials are corrupt: delete the file to generate new ones")

// DevCredentials are the access key of a --dev store.
type DevCredentials struct {
	KeyID  string `json:"key_id"`
	Secret string `json:"secret"`
}

// MailPassword returns the password of DevMailAddress. It is a one-way hash of the secret key.
func (c DevCredentials) MailPassword() string {
	sum := sha256.Sum256([]byte("mail password " + c.Secret))
	return hex.EncodeToString(sum[:8])
}

// LoadDevCredentials reads the credentials of the --dev store in a data directory.
//
// Errors: fs.ErrNotExist if the directory has no such credentials.
func LoadDevCredentials(data string) (DevCredentials, error) {
	var c DevCredentials
	raw, err := os.ReadFile(filepath.Join(data, datadir.DevCredentialsName))
	if err != nil {
		return c, err
	}
	if err := json.Unmarshal(raw, &c); err != nil || c.KeyID == "" || c.Secret == "" {
		return c, fmt.Errorf("%s: %w", filepath.Join(data, datadir.DevCredentialsName), errDevCredentials)
	}
	return c, nil
}

// loadOrCreateDevCredentials returns the credentials of a --dev store. The first start creates them.
func (d *Daemon) loadOrCreateDevCredentials() (DevCredentials, error) {
	c, err := LoadDevCredentials(d.opts.Config.Data.Dir)
	if errors.Is(err, errDevCredentials) {
		return c, refusal.New(codeDevCredentials, err)
	}
	if !errors.Is(err, os.ErrNotExist) {
		return c, err
	}
	var raw [42]byte
	rand.Read(raw[:])
	c = DevCredentials{
		KeyID:  "GK" + hex.EncodeToString(raw[:12]),
		Secret: base64.RawURLEncoding.EncodeToString(raw[12:]),
	}
	text, err := json.Marshal(c)
	if err != nil {
		return c, err
	}
	return c, d.storage.SaveDevCredentials(string(text) + "\n")
}

// bootstrapDevStore creates a single-node cluster, an access key and a bucket, unless they already exist.
func bootstrapDevStore(ctx context.Context, n *node.Node, c DevCredentials, capacity uint64) error {
	// Each step checks whether it has been done, so the next start completes an interrupted one.
	role := layout.Role{Zone: "dev", Capacity: max(capacity, 1<<30)}
	if err := provision.CreateCluster(ctx, n.Cluster(), role); err != nil {
		return err
	}

	n.Clock().Confirm(n.Clock().Corrected()) // a --dev store is off most of the time, and has no operator to ask

	id := identity.KeyID(c.KeyID)
	have, err := n.Identities().Key(ctx, id)
	hasOtherSecret := err == nil && have.Secret != c.Secret
	if errors.Is(err, identity.ErrNoSuchKey) || hasOtherSecret {
		_, err = n.Identities().PutKey(ctx, identity.Key{
			ID:               id,
			Secret:           c.Secret,
			Name:             "dev",
			CreateBuckets:    true,
			EnableObjectLock: true,
			SetDates:         true,
			ReuseName:        true, // the store must work with the credentials in its file
		})
		if err == nil {
			_, err = n.Buckets().Create(ctx, DevBucket, id)
		}
		if errors.Is(err, bucket.ErrBucketExists) { // an earlier key owns the bucket: grant access to the new key
			_, err = n.Buckets().ChangeGrant(ctx, DevBucket, id, func(g *bucket.Grant) {
				g.Read = true
				g.Write = true
				g.Owner = true
			})
		}
		if errors.Is(err, bucket.ErrBucketOwned) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("create the access key and bucket of the --dev store: %w", err)
	}
	return nil
}
