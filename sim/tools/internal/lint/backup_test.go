package lint

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// backupInventory states what a backup does with each table, each replicated file, and each field that a restore copies
// by hand. TestEverySettingIsDeclared in package bucket covers the settings of buckets.
var backupInventory = []struct{ treatment, names string }{
	{"saved with the configuration", `Bucket File Key Provider Token Webhook
		alert/ object-lock/max-retention-days share-links/max-lifetime sign-ins/limited-since users/default-quota
		nameRecord.Incarnation nameRecord.ObjectLock nameRecord.Versioning webhookRow.State providerRow.State
		tokenRow.State keyRow.Claimed keyRow.Credential keyRow.Disabled keyRow.Groups keyRow.Policy keyRow.Scope
		keyRow.Sessions keyRow.Settings keyRow.SignedOut keyRow.State keyRow.Trust keyState.CreateBuckets
		keyState.Created keyState.Expires keyState.Limit keyState.Live keyState.Name keyState.ObjectLock keyState.Parent
		keyState.PreviousSecret keyState.PreviousSecretUntil keyState.QuotaBytes keyState.Secret keyState.SetDates
		keyState.Share`},
	{"saved with the contents", "Content K2VItem Object Version"},
	{"rebuilt by the restore", `BlockRef K2VIndex WriteLock nameRecord.Consumers nameRecord.Stamp nameRecord.WriteLock
		keyRow.Born keyRow.Generation keyRow.NamesakeGeneration keyRow.Reserved keyState.ParentReference
		providerRow.Reserved tokenRow.Born`},
	{"applied, by leaving out what they revoke", `RangeTombstone keyRow.SecretRevoked keyRow.TokenEpoch
		keyState.PreviousStamp`},
	{"left out: unfinished work", `Change Garbage Upload nameRecord.Deletion nameRecord.Locked object-lock/requests/
		unlisted/%x/`},
	{"left out: they describe the old cluster", `acme/ backup/attempt/ backup/runs/ merge/approval
		merge/confirmed-losses verify/complete verify/last verify/unreadable/ verify/unreadable/full/
		verify/unreadable/sample/ backup/findings/ backup/job/ backup/reminder-off warning/acknowledged/
		backup/access/ init-secrets/%s/%s`},
	{"folders of the backup itself", "mail/ manifests/ versions/"},
	{"not replicated files", `box/ box/%d bucket/ full/ generation/ granary-bulk/1 granary-meta/1 granary-tunnel/1
		index/ invitation/ layout/%d lock/ message/ overwrite/%x raw/ registration/ role/ sample/ state/ summary/
		systemd/system/*.target.*/*.mount vacation/`},
}

// TestBackupInventory fails if the schema gains stored state that nobody has considered for backups.
func TestBackupInventory(t *testing.T) {
	text, err := os.ReadFile("schema/schema.txt")
	if err != nil {
		t.Fatal(err)
	}
	var listed []string
	for _, group := range backupInventory {
		listed = append(listed, strings.Fields(group.names)...)
	}

	stored := regexp.MustCompile(`\tenum \S+\.(\w+)\t\S+\.TableID |\tstring "([a-z][a-z-]*/\S*)"|` +
		`\tcbor store/\w+\.((?:nameRecord|keyState|(?:key|token|provider|webhook)Row)\.\w+)`)
	for _, match := range stored.FindAllStringSubmatch(string(text), -1) {
		name := strings.Join(match[1:], "")
		if i := slices.Index(listed, name); i >= 0 {
			listed = slices.Delete(listed, i, i+1)
		} else {
			t.Errorf("%s is stored: back it up or leave it out, and add it to backupInventory", name)
		}
	}
	if len(listed) > 0 {
		t.Errorf("backupInventory lists %q, which the schema lacks", listed)
	}
}
