package s3

import (
	"encoding/xml"
	"io"
	"net/http"
	"strings"

	"granary/core/s3/policy"
)

// setting is a setting of S3 that has a fixed value here. A Get returns it, and a Put of exactly this value
// succeeds. So does a Delete, which restores the default. Any other Put is refused.
type setting struct {
	param string // selects the operations
	at    level
	// action is the needed one, without s3:Get or s3:Put.
	action string
	ops    [3]string // names of Get, Put and Delete, empty where S3 has none
	// is is the document of the setting, as plainDocument returns it; empty if no document would be true.
	is string
	// code is the error of a Get, where S3 has one for a missing setting; else Get returns is.
	code string
	note string // for the documentation, and the error of a refused Put
}

// settings lists them in the order of their parameters.
var settings = []setting{
	{"accelerate", atBucket, "AccelerateConfiguration", [3]string{"GetBucketAccelerateConfiguration",
		"PutBucketAccelerateConfiguration"}, "<AccelerateConfiguration></AccelerateConfiguration>", "",
		"any node may be asked"},
	{"analytics", atBucket, "AnalyticsConfiguration", [3]string{"GetBucketAnalyticsConfiguration",
		"PutBucketAnalyticsConfiguration", "DeleteBucketAnalyticsConfiguration"}, emptyList("Analytics"),
		"", "no analytics"},
	{"encryption", atBucket, "EncryptionConfiguration", [3]string{"GetBucketEncryption",
		"PutBucketEncryption", "DeleteBucketEncryption"}, "",
		"ServerSideEncryptionConfigurationNotFoundError", "not every node that stores data encrypts it; " +
			"where all do, the answer is AES256"},
	{"intelligent-tiering", atBucket, "IntelligentTieringConfiguration",
		[3]string{"GetBucketIntelligentTieringConfiguration", "PutBucketIntelligentTieringConfiguration",
			"DeleteBucketIntelligentTieringConfiguration"}, emptyList("IntelligentTiering"), "",
		"all objects are stored alike"},
	{"inventory", atBucket, "InventoryConfiguration", [3]string{"GetBucketInventoryConfiguration",
		"PutBucketInventoryConfiguration", "DeleteBucketInventoryConfiguration"}, emptyList("Inventory"),
		"", "no inventories: list the bucket"},
	{"logging", atBucket, "BucketLogging", [3]string{"GetBucketLogging", "PutBucketLogging"},
		"<BucketLoggingStatus></BucketLoggingStatus>", "", "requests are not logged into buckets"},
	{"metrics", atBucket, "MetricsConfiguration", [3]string{"GetBucketMetricsConfiguration",
		"PutBucketMetricsConfiguration", "DeleteBucketMetricsConfiguration"}, emptyList("Metrics"), "",
		"nodes have metrics for Prometheus"},
	{"notification", atBucket, "BucketNotification", [3]string{"GetBucketNotificationConfiguration",
		"PutBucketNotificationConfiguration"}, "<NotificationConfiguration></NotificationConfiguration>",
		"", "operators name webhooks, by granary bucket notify"},
	{"ownershipControls", atBucket, "BucketOwnershipControls", [3]string{"GetBucketOwnershipControls",
		"PutBucketOwnershipControls", "DeleteBucketOwnershipControls"},
		"<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>" +
			"</OwnershipControls>", "", "objects belong to the bucket's owner"},
	{"replication", atBucket, "ReplicationConfiguration", [3]string{"GetBucketReplication",
		"PutBucketReplication", "DeleteBucketReplication"}, "", "ReplicationConfigurationNotFoundError",
		"operators copy buckets to other stores: `granary bucket copy-to`"},
	{"requestPayment", atBucket, "BucketRequestPayment", [3]string{"GetBucketRequestPayment",
		"PutBucketRequestPayment"},
		"<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>", "",
		"nobody pays"},
}

// emptyList is the document of an empty list of settings.
func emptyList(what string) string {
	root := "ListBucket" + what + "ConfigurationsResult>"
	return "<" + root + "<IsTruncated>false</IsTruncated></" + root
}

// selectors are the rows that select the setting's operations.
func (s *setting) selectors() (all []selector) {
	ops := [...][3]opID{
		atBucket: {opGetBucketSetting, opPutBucketSetting, opDeleteBucketSetting},
		atObject: {opGetObjectSetting, opPutObjectSetting, opDeleteObjectSetting},
	}
	for i, name := range s.ops {
		if name != "" {
			all = append(all, selector{s.param, s.at, [...]string{get, put, del}[i], ops[s.at][i], name})
		}
	}
	return all
}

// settingSelectors are those of all settings.
func settingSelectors() (all []selector) {
	for i := range settings {
		all = append(all, settings[i].selectors()...)
	}
	return all
}

// settingOps are the operations of settings by their names.
var settingOps = func() map[string]*operation {
	all := map[string]*operation{}
	for _, s := range settings {
		for _, by := range s.selectors() {
			o := operations[by.op]
			o.name, o.action = by.name, policy.Action("s3:Put"+s.action)
			if by.method == get {
				o.action = policy.Action("s3:Get" + s.action)
			}
			all[by.name] = &o
		}
	}
	return all
}()

// setting returns the setting that the request names. For an object's setting the object must exist.
func (c *call) setting() (*setting, error) {
	if c.at == atObject {
		if _, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version); err != nil {
			return nil, err
		}
	}
	for i := range settings {
		if _, ok := c.params.lookup(settings[i].param); ok && settings[i].at == c.at {
			if settings[i].param == encryptedSetting.param && c.h.encrypted() {
				return &encryptedSetting, nil
			}
			return &settings[i], nil
		}
	}
	return nil, refuse("InternalError", "")
}

// getSetting answers with the value of a setting.
func (c *call) getSetting() error {
	s, err := c.setting()
	if err != nil {
		return err
	}
	if s.code != "" {
		return refuse(s.code, sentence(s.note))
	}
	if _, one := c.params.lookup("id"); one {
		return refuse("NoSuchConfiguration", sentence(s.note))
	}
	return c.document(func(d *doc) {
		d.b = append(d.b, xmlHead...)
		d.b = append(d.b, strings.Replace(s.is, ">", ` xmlns="`+xmlNamespace+`">`, 1)...)
	})
}

// putSetting accepts the value that a setting has.
func (c *call) putSetting() error {
	s, err := c.setting()
	if err != nil {
		return err
	}
	b, err := c.readDocument(settingMax, digestsChecked)
	if err != nil {
		return err
	}
	wanted, err := plainDocument(b)
	if err != nil {
		return err
	}
	if s.is == "" || strings.Replace(wanted, noBucketKey, "", 1) != s.is {
		message := "This cannot be changed here: " + s.note + "."
		if s.is != "" {
			message += " Accepted is only " + s.is + "."
		}
		return refuse("NotImplemented", message).with("Operation", c.opName)
	}
	return c.empty(http.StatusOK)
}

// deleteSetting leaves a setting at its default.
func (c *call) deleteSetting() error {
	if _, err := c.setting(); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}

// plainDocument returns an XML document without namespaces, attributes, comments and space around text, so
// that equal documents are equal strings.
func plainDocument(b []byte) (string, error) {
	var d doc
	for in := newDecoder(b); ; {
		token, err := in.Token()
		if err == io.EOF {
			return string(d.b), nil
		}
		if err != nil {
			return "", malformed(err)
		}
		switch t := token.(type) {
		case xml.StartElement:
			d.open(t.Name.Local)
		case xml.EndElement:
			d.close(t.Name.Local)
		case xml.CharData:
			d.b = appendText(d.b, strings.TrimSpace(string(t)))
		}
	}
}
