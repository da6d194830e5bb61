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

// SignatureHeader has "sha256=" and, in hexadecimal, the HMAC-SHA256 of the body by the notification's
// secret. Other webhooks use the same header, so there are programs that check it.
const SignatureHeader = "X-Hub-Signature-256"

func sign(secret string, body []byte) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(body)
	return "sha256=" + hex.EncodeToString(mac.Sum(nil))
}

// bodyMax is where a message ends, in bytes. Its last record may exceed it.
const bodyMax = 64 << 10

// record is an event, as S3 describes it. Some programs need the fields that are empty here.
//
// Source: "Event message structure" in the S3 user guide.
type record struct {
	Version string `json:"eventVersion"`
	Source  string `json:"eventSource"`
	Region  string `json:"awsRegion"`
	Time    string `json:"eventTime"`
	Name    string `json:"eventName"`
	User    user   `json:"userIdentity"`
	Request struct {
		From string `json:"sourceIPAddress"`
	} `json:"requestParameters"`
	Response struct{} `json:"responseElements"`
	S3       entity   `json:"s3"`
}

type user struct {
	Principal string `json:"principalId"`
}

type entity struct {
	Version       string `json:"s3SchemaVersion"`
	Configuration string `json:"configurationId"`
	Bucket        struct {
		Name  string `json:"name"`
		Owner user   `json:"ownerIdentity"`
		ARN   string `json:"arn"`
	} `json:"bucket"`
	Object struct {
		Key       string `json:"key"`
		Size      *int64 `json:"size,omitempty"` // nil after a deletion
		ETag      string `json:"eTag,omitempty"`
		Version   string `json:"versionId,omitempty"`
		Sequencer string `json:"sequencer"`
	} `json:"object"`
}

// names are the events of changes, by their kinds.
var names = [...]string{object.Created: bucket.EventPut, object.CreatedInParts: bucket.EventCompleted,
	object.Deleted: bucket.EventDeleted, object.MarkerCreated: bucket.EventMarker,
	object.VersionDeleted: bucket.EventDeleted, object.Amended: bucket.EventTagging}

func recordOf(region, bucketName string, c *object.Change) (r record) {
	r = record{Version: "2.1", Source: "aws:s3", Region: region, Name: names[c.Kind],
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

// message returns the body that tells a webhook of the first n changes. It is nil if none of them is wanted.
func message(region string, b *bucket.Bucket, page []object.Change) (body []byte, n int, err error) {
	for n < len(page) && len(body) < bodyMax {
		c := &page[n]
		n++
		if !b.Notification.Wants(names[c.Kind], string(c.Key)) {
			continue
		}
		one, err := json.Marshal(recordOf(region, b.Name, c))
		if err != nil {
			return nil, 0, err
		}
		if body == nil {
			body = []byte(`{"Records":[`)
		} else {
			body = append(body, ',')
		}
		body = append(body, one...)
	}
	if body != nil {
		body = append(body, "]}"...)
	}
	return body, n, nil
}
