package compat

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

// logBucket is the only bucket that is written after the snapshot.
const logBucket = "recent"

// manifest describes a fixture. Old manifests must stay readable, so fields can only be added.
type manifest struct {
	Program string      `json:"program"` // the output of granary version
	Nodes   []nodeEntry `json:"nodes"`
	// Objects lists every version that has content. It is computed from the uploads, and not read back.
	Objects []objectEntry `json:"objects"`
	Uploads []uploadEntry `json:"open_uploads"`

	Secrets    map[string]string `json:"secrets"` // by access key ID
	AdminToken string            `json:"admin_token"`
	ShareLink  string            `json:"share_link"` // the URL's fragment; gives access to Objects[0]
	Mail       []string          `json:"mail,omitempty"`
	Snapshot   string            `json:"snapshot"` // of the first node
	// SnapshotOnDisk is set if a block disk has a snapshot too, which can replace the whole data directory.
	SnapshotOnDisk bool `json:"snapshot_on_block_disk,omitempty"`
	// PasskeyUser is a user who can sign in with the passkey of newAuthenticator.
	PasskeyUser string `json:"passkey_user,omitempty"`
	// IndexedMailbox has a stored page of header keys, and the messages that checkHeaderSearch expects.
	IndexedMailbox string `json:"indexed_mailbox,omitempty"`
	// MailImportSource is an account of the same node whose mail has been imported, and must not be copied again.
	MailImportSource string `json:"mail_import_source,omitempty"`
	// Warnings are the kinds of warnings that the first node's status must have.
	Warnings []string `json:"warnings,omitempty"`
	// AbsentWarnings are the kinds that it must not have, because they have been switched off.
	AbsentWarnings []string `json:"absent_warnings,omitempty"`
	// AcknowledgedWarnings are the warnings that must count as acknowledged if they arise.
	AcknowledgedWarnings []warningEntry `json:"acknowledged_warnings,omitempty"`
	// BackupRuns are the fields that listBackupRuns must return for the backup fixture. Later versions may add others.
	BackupRuns []string `json:"backup_runs,omitempty"`
	// BackupSettings are the fields that listBackupSettings must return, in the same way.
	BackupSettings []string `json:"backup_settings,omitempty"`
	// HasDamageReceipt is set if the backup fixture has a damage receipt.
	HasDamageReceipt bool `json:"damage_receipt,omitempty"`

	// Probes always hold. SnapshotProbes describe logBucket in the snapshot, and LogProbes its final state.
	Probes         []probe `json:"probes"`
	SnapshotProbes []probe `json:"snapshot_probes"`
	LogProbes      []probe `json:"log_probes"`
}

type nodeEntry struct {
	Dir      string `json:"dir"`
	PeerAddr string `json:"peer_address"`
}

// warningEntry holds the fields of a health.Warning to which an acknowledgement applies, under the same JSON names.
type warningEntry struct {
	Kind    string `json:"kind"`
	Node    string `json:"node,omitempty"`
	Subject string `json:"subject,omitempty"`
	Basis   string `json:"basis,omitempty"`
}

type objectEntry struct {
	Bucket    string `json:"bucket"`
	Key       string `json:"key"`
	VersionID string `json:"version_id,omitempty"`
	Current   bool   `json:"current"`
	SSEC      bool   `json:"sse_c,omitempty"`
	Size      int    `json:"size"`
	SHA256    string `json:"sha256"`
}

// uploadEntry is an open multipart upload, with the request that completes it and the resulting object.
type uploadEntry struct {
	Complete request     `json:"complete"`
	Object   objectEntry `json:"object"`
}

// probe is a request that changes nothing, with the response that the release gave. A later version may add headers
// and fields to the response, but must keep those that are listed.
type probe struct {
	request
	Status int      `json:"status"`
	Fields []string `json:"fields"`
	// Absent lists fields that the response must not have, because their omission has a meaning.
	Absent []string `json:"absent,omitempty"`
}

// volatileFields are the headers and fields that do not describe stored data, or that the test itself changes.
var volatileFields = []string{"Date", "Server", "Connection", "Content-Length", "Accept-Ranges", "Vary",
	"X-Amz-Request-Id", "X-Amz-Id-2", "X-Content-Type-Options", "Content-Security-Policy", "RequestId", "HostId",
	"usage", "usage_error", "state", "signed_in"}

// isVolatile reports whether a line from responseFields is, or lies within, one of volatileFields.
func isVolatile(field string) bool {
	path, _, _ := strings.Cut(field, "=")
	return slices.ContainsFunc(strings.Split(path, "/"),
		func(name string) bool { return slices.Contains(volatileFields, name) })
}

// responseFields flattens a response to sorted lines of the form PATH=VALUE. Of an error, it keeps only the code.
func responseFields(t *testing.T, r response) (fields []string) {
	add := func(path string, value any) {
		if r.status < 400 || strings.HasSuffix(strings.ToLower(path), "/code") {
			fields = append(fields, fmt.Sprint(path, "=", value))
		}
	}
	switch contentType := r.header.Get("Content-Type"); {
	case len(r.body) == 0:
		for name, values := range r.header {
			add(name, strings.Join(values, ","))
		}
	case strings.Contains(contentType, "xml"):
		check(t, flattenXML(xml.NewDecoder(bytes.NewReader(r.body)), "", add))
	case strings.Contains(contentType, "json"):
		var value any
		check(t, json.Unmarshal(r.body, &value))
		flattenJSON(value, "", add)
	default:
		add("sha256", hashOf(r.body))
	}
	slices.Sort(fields)
	return fields
}

func flattenJSON(value any, path string, add func(string, any)) {
	switch value := value.(type) {
	case map[string]any:
		for name, v := range value {
			flattenJSON(v, path+"/"+name, add)
		}
	case []any:
		add(path+"/count", len(value))
		for i, v := range value {
			flattenJSON(v, fmt.Sprint(path, "/", i), add)
		}
	default:
		add(path, value)
	}
}

// flattenXML consumes the content of the current element. It numbers and counts repeated elements.
func flattenXML(d *xml.Decoder, path string, add func(string, any)) error {
	for counts := map[string]int{}; ; {
		token, err := d.Token()
		switch token := token.(type) {
		case xml.StartElement:
			child := path + "/" + token.Name.Local
			if counts[child]++; counts[child] > 1 {
				child += fmt.Sprint("/", counts[child])
			}
			err = flattenXML(d, child, add)
		case xml.CharData:
			if path != "" {
				add(path, string(token))
			}
		case xml.EndElement:
			for child, n := range counts {
				if n > 1 {
					add(child+"/count", n)
				}
			}
			return nil
		}
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}
