package notification

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// SignatureHeader carries "sha256=" followed by the hexadecimal HMAC-SHA256 of the request body, keyed by the
// webhook's secret. Other webhook senders use the same header, so existing receivers can verify it.
const SignatureHeader = "X-Hub-Signature-256"

func signBody(secret string, body []byte) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(body)
	return "sha256=" + hex.EncodeToString(mac.Sum(nil))
}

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
	Response struct {
		RequestID string `json:"x-amz-request-id"`
		HostID    string `json:"x-amz-id-2"`
	} `json:"responseElements"`
	S3 s3Entity `json:"s3"`
}

// servicePrincipal is the name that S3 reports in place of a client if it caused an event itself.
const servicePrincipal = "s3.amazonaws.com"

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

// eventName returns the S3 event type of a change, or "" if S3 has none, as for a change of an object lock.
func eventName(c *changefeed.Change) string {
	if c.Cause == model.CauseExpiration && c.Kind == model.MarkerCreated {
		return bucket.EventExpiredMarker
	}
	return cmp.Or(eventsByCause[c.Cause], eventsByKind[c.Kind])
}

// eventsByCause maps the causes of changes to their S3 event types.
var eventsByCause = map[model.Cause]string{
	model.CauseForm:       bucket.EventPost,
	model.CauseCopy:       bucket.EventCopy,
	model.CauseExpiration: bucket.EventExpired,
	model.CauseTransition: bucket.EventTransition,
	model.CauseTagging:    bucket.EventTagging,
	model.CauseUntagging:  bucket.EventTagsDeleted,
	model.CauseACL:        bucket.EventACL,
}

// eventsByKind maps the kinds of changes without a cause to their S3 event types.
var eventsByKind = map[model.ChangeKind]string{
	model.Created:          bucket.EventPut,
	model.CreatedMultipart: bucket.EventCompleted,
	model.Deleted:          bucket.EventDeleted,
	model.MarkerCreated:    bucket.EventMarker,
	model.VersionDeleted:   bucket.EventDeleted,
}

func newEventRecord(region, bucketName, ruleID string, c *changefeed.Change) (r eventRecord) {
	r = eventRecord{
		Version: "2.1",
		Source:  "aws:s3",
		Region:  region,
		Name:    eventName(c),
		Time:    c.At.UTC().Format("2006-01-02T15:04:05.000Z"),
	}
	if c.Kind == model.MetadataChanged || c.Cause == model.CauseExpiration {
		r.Version = "2.3" // as in S3
	}
	if c.Cause == model.CauseExpiration || c.Cause == model.CauseTransition {
		r.User.Principal = servicePrincipal
	}

	r.Request.SourceIP = servicePrincipal // the client's address is not recorded, and parsers reject an empty one
	r.S3.Version, r.S3.Configuration = "1.0", cmp.Or(ruleID, "granary")
	r.S3.Bucket.Name, r.S3.Bucket.ARN = bucketName, "arn:aws:s3:::"+bucketName
	o := &r.S3.Object
	o.Key = strings.ReplaceAll(url.QueryEscape(string(c.Key)), "%2F", "/")
	o.Version = c.Version
	o.ETag = c.ETag
	o.Sequencer = fmt.Sprintf("%X", c.Sequence)
	if c.ETag != "" {
		o.Size = &c.Size
	}
	return r
}

// matchingRules returns the rules that select a change.
func matchingRules(rules []bucket.NotificationRule, c *changefeed.Change) (matching []bucket.NotificationRule) {
	name := eventName(c)
	for _, rule := range rules {
		if name != "" && rule.Matches(name, string(c.Key)) {
			matching = append(matching, rule)
		}
	}
	return matching
}

// buildMessage encodes a change as a webhook request body. The format allows several records, but AWS and MinIO send
// one, and many receivers ignore any others.
func buildMessage(region, bucketName, ruleID string, c *changefeed.Change) ([]byte, error) {
	return json.Marshal(map[string][]eventRecord{"Records": {newEventRecord(region, bucketName, ruleID, c)}})
}
