package bucket

import (
	"reflect"
	"strings"
	"testing"

	"granary/core/lib/codec"
	"granary/core/s3/policy"
	"granary/core/s3/website"
)

func TestLaterBackupWithdrawsAccess(t *testing.T) {
	const public = `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::b/*"}}`
	entryOf := func(isOpen bool, created int64) BackupEntry {
		var row bucketRow
		row.Incarnation = row.Incarnation.Set(1, bucketIncarnation{Live: true, ID: new(BucketID)[:], Created: created})
		grant, block := grantRead, policy.PublicAccessBlock{IgnorePublicAcls: true, BlockShareLinks: true}
		if isOpen {
			grant, block = grantRead|grantWrite, policy.PublicAccessBlock{}
			row.Policy, row.Website = row.Policy.Set(1, public), row.Website.Set(1, &website.Config{})
			row.Ownership, row.PublicRead = row.Ownership.Set(1, ObjectWriter), row.PublicRead.Set(1, true)
		}
		row.Grants = row.Grants.JoinKey("app", grantEntry{Stamp: 1, Value: grant})
		row.PublicAccessBlock = row.PublicAccessBlock.Set(1, &block)
		sealed, err := codec.Seal(kindBucket, 1, row)
		if err != nil {
			t.Fatal(err)
		}
		return BackupEntry{Bucket: "b", Row: sealed}
	}
	open, closed := entryOf(true, 1), entryOf(false, 1)
	row, _ := codec.Load[bucketRow](open.Row, kindBucket)
	row.PublicAccessBlock.Value = &policy.PublicAccessBlock{
		IgnorePublicAcls:      true,
		RestrictPublicBuckets: true,
		BlockShareLinks:       true,
	}
	blocked := BackupEntry{Bucket: "b"}
	blocked.Row, _ = codec.Seal(kindBucket, 1, row)
	const all = "all public access, until you run granary bucket block-public b --disable"
	for name, c := range map[string]struct {
		old, later, want BackupEntry
		changed          string
	}{
		"unchanged":      {open, open, open, ""},
		"opened":         {closed, open, closed, ""},
		"another bucket": {open, entryOf(true, 2), blocked, all},
		"deleted":        {open, BackupEntry{}, blocked, all},
		"closed": {open, closed, closed,
			"the grant of key app, the policy, public ACLs, the website, the public access block"},
	} {
		row, changed, err := c.old.WithoutWithdrawnAccess(c.later)
		got, _ := BackupEntry{Bucket: "b", Row: row}.DecodeBucket()
		want, _ := c.want.DecodeBucket()
		isWanted := len(got.Grants) == 1 && reflect.DeepEqual(got, want)
		if err != nil || !isWanted || strings.Join(changed, ", ") != c.changed {
			t.Errorf("%s: got %+v, %q, %v", name, got, changed, err)
		}
	}
}

// The public access block does not cover a policy for a private network.
func TestDeletedBucketIsClosedToLocalNetwork(t *testing.T) {
	const local = `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::b/*","Condition":{"IpAddress":{"aws:SourceIp":"192.168.0.0/16"}}}}`
	var row bucketRow
	row.Incarnation = row.Incarnation.Set(1, bucketIncarnation{Live: true, ID: new(BucketID)[:], Created: 1})
	row.Policy = row.Policy.Set(1, local)
	sealed, err := codec.Seal(kindBucket, 1, row)
	if err != nil {
		t.Fatal(err)
	}
	sealed, changed, err := BackupEntry{Bucket: "b", Row: sealed}.WithoutWithdrawnAccess(BackupEntry{})
	got, decodeErr := BackupEntry{Bucket: "b", Row: sealed}.DecodeBucket()
	if err != nil || decodeErr != nil || got.Policy.AllowsStrangers() || changed[0] != "the policy" {
		t.Errorf("got %+v, %q, %v, %v", got, changed, err, decodeErr)
	}
}
