package notification

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"granary/core/store/bucket"
	"granary/core/store/object"
)

// SignatureHeader carries "sha256=" followed by the hexadecimal HMAC-SHA256 of the request body, keyed by the
// webhook's secret. Other webhook senders use the same header, so existing receivers can verify it.
const SignatureHeader = "X-Hub-Signature-256"

func signBody(secret string, body []byte) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(body)
	return "sha256=" + hex.EncodeToString(mac.Sum(nil))
}

// messageSizeMax is the size in bytes at which no more events are added to a webhook request body. The last
// event may exceed it.
const messageSizeMax = 64 << 10

// eventRecord is one event in the S3 notification format. Some receivers require fields that granary leaves
// empty.
//
// Source: "Event message structure" in the S3 user guide.
type eventRecord struct {
	Version string            `json:"eventVersion"`
	Source  string            `json:"eventSource"`
	Region  string            `json:"awsRegion"`
	Time    string            `json:"eventTime"`
	Name    string            `json:"eventName"`
	User    principalIdentity `json:"userIdentity"`
	Request struct {
		SourceIP string `json:"sourceIPAddress"`
	} `json:"requestParameters"`
	Response struct{} `json:"responseElements"`
	S3       s3Entity `json:"s3"`
}

type principalIdentity struct {
	Principal string `json:"principalId"`
}

type s3Entity struct {
	Version       string `json:"s3SchemaVersion"`
	Configuration string `json:"configurationId"`
	Bucket        struct {
		Name  string            `json:"name"`
		Owner principalIdentity `json:"ownerIdentity"`
		ARN   string            `json:"arn"`
	} `json:"bucket"`
	Object struct {
		Key       string `json:"key"`
		Size      *int64 `json:"size,omitempty"` // nil after a deletion
		ETag      string `json:"eTag,omitempty"`
		Version   string `json:"versionId,omitempty"`
		Sequencer string `json:"sequencer"`
	} `json:"object"`
}

// eventNames maps each object.ChangeKind to its S3 event name.
var eventNames = [...]string{object.Created: bucket.EventPut, object.CreatedMultipart: bucket.EventCompleted,
	object.Deleted: bucket.EventDeleted, object.MarkerCreated: bucket.EventMarker,
	object.VersionDeleted: bucket.EventDeleted, object.MetadataChanged: bucket.EventTagging}

func newEventRecord(region, bucketName string, c *object.Change) (r eventRecord) {
	r = eventRecord{Version: "2.1", Source: "aws:s3", Region: region, Name: eventNames[c.Kind],
		Time: c.At.UTC().Format("2006-01-02T15:04:05.000Z")}
	r.S3.Version, r.S3.Configuration = "1.0", "granary"
	r.S3.Bucket.Name, r.S3.Bucket.ARN = bucketName, "arn:aws:s3:::"+bucketName
	o := &r.S3.Object
	o.Key = strings.ReplaceAll(url.QueryEscape(string(c.Key)), "%2F", "/")
	o.Version, o.ETag, o.Sequencer = c.Version, c.ETag, fmt.Sprintf("%X", c.Sequence)
	if c.ETag != "" {
		o.Size = &c.Size
	}
	return r
}

// buildMessage encodes the first n changes of page as one webhook request body. The body is nil if the
// bucket's notification filter matches none of them.
func buildMessage(region string, b *bucket.Bucket, page []object.Change) (body []byte, n int, err error) {
	for n < len(page) && len(body) < messageSizeMax {
		c := &page[n]
		n++
		if !b.Notification.Matches(eventNames[c.Kind], string(c.Key)) {
			continue
		}
		encoded, err := json.Marshal(newEventRecord(region, b.Name, c))
		if err != nil {
			return nil, 0, err
		}
		if body == nil {
			body = []byte(`{"Records":[`)
		} else {
			body = append(body, ',')
		}
		body = append(body, encoded...)
	}
	if body != nil {
		body = append(body, "]}"...)
	}
	return body, n, nil
}
