package s3

import (
	"encoding/xml"
	"io"
	"net/http"
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// fixedSetting is an S3 bucket setting that has a fixed value in granary. Get returns the value, and a Put of
// exactly that value succeeds, as does Delete, which restores the default. Any other Put is rejected.
type fixedSetting struct {
	param string // sub-resource parameter
	// action is the required policy action, without the s3:Get or s3:Put prefix.
	action string
	ops    [3]string // names of the Get, Put and Delete operations; empty if S3 has none
	// document is the setting's value in the form that canonicalXML returns. It is empty if no document
	// describes granary's behavior.
	document string
	// code is the error code that Get returns, if S3 defines one for a missing setting. Otherwise Get returns
	// document.
	code string
	note string // explanation for the compatibility page and for error messages
}

// fixedSettings lists the fixed settings, ordered by parameter.
var fixedSettings = []fixedSetting{
	{"accelerate", "AccelerateConfiguration", [3]string{"GetBucketAccelerateConfiguration",
		"PutBucketAccelerateConfiguration"}, "<AccelerateConfiguration></AccelerateConfiguration>", "",
		"requests can be sent to any node"},
	{"analytics", "AnalyticsConfiguration", [3]string{"GetBucketAnalyticsConfiguration",
		"PutBucketAnalyticsConfiguration", "DeleteBucketAnalyticsConfiguration"}, emptyListDocument("Analytics"),
		"", "analytics are not supported"},
	{"intelligent-tiering", "IntelligentTieringConfiguration",
		[3]string{"GetBucketIntelligentTieringConfiguration", "PutBucketIntelligentTieringConfiguration",
			"DeleteBucketIntelligentTieringConfiguration"}, emptyListDocument("IntelligentTiering"), "",
		"all objects are stored the same way"},
	{"inventory", "InventoryConfiguration", [3]string{"GetBucketInventoryConfiguration",
		"PutBucketInventoryConfiguration", "DeleteBucketInventoryConfiguration"}, emptyListDocument("Inventory"),
		"", "inventories are not supported: list the bucket instead"},
	{"logging", "BucketLogging", [3]string{"GetBucketLogging", "PutBucketLogging"},
		"<BucketLoggingStatus></BucketLoggingStatus>", "", "access logs are not written to buckets"},
	{"metrics", "MetricsConfiguration", [3]string{"GetBucketMetricsConfiguration",
		"PutBucketMetricsConfiguration", "DeleteBucketMetricsConfiguration"}, emptyListDocument("Metrics"), "",
		"nodes export Prometheus metrics instead"},
	{"replication", "ReplicationConfiguration", [3]string{"GetBucketReplication",
		"PutBucketReplication", "DeleteBucketReplication"}, "", "ReplicationConfigurationNotFoundError",
		"operators configure bucket replication with `granary bucket replicate`"},
	{"requestPayment", "BucketRequestPayment", [3]string{"GetBucketRequestPayment",
		"PutBucketRequestPayment"},
		"<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>", "",
		"there is no billing"},
}

// emptyListDocument returns the XML document for an empty list of configurations of the given kind.
func emptyListDocument(kind string) string {
	root := "ListBucket" + kind + "ConfigurationsResult>"
	return "<" + root + "<IsTruncated>false</IsTruncated></" + root
}

// storedSetting is an S3 bucket setting that clients can change. Its operations share their opIDs, and thus
// their header and parameter rules, with those of the fixed settings.
type storedSetting struct {
	param, action string // as in fixedSetting
	ops           [3]string
	handlers      [3]func(*request) error // in the order of ops
}

// storedSettings lists the stored settings that have no opIDs of their own, ordered by parameter.
var storedSettings = []storedSetting{
	{"encryption", "EncryptionConfiguration",
		[3]string{"GetBucketEncryption", "PutBucketEncryption", "DeleteBucketEncryption"},
		[3]func(*request) error{(*request).getEncryption, (*request).putEncryption, (*request).deleteEncryption}},
	{"notification", "BucketNotification",
		[3]string{"GetBucketNotificationConfiguration", "PutBucketNotificationConfiguration"},
		[3]func(*request) error{(*request).getNotification, (*request).putNotification}},
	{"ownershipControls", "BucketOwnershipControls",
		[3]string{"GetBucketOwnershipControls", "PutBucketOwnershipControls", "DeleteBucketOwnershipControls"},
		[3]func(*request) error{(*request).getOwnership, (*request).putOwnership, (*request).deleteOwnership}},
}

// settingRoutes holds the routes of all fixed and stored settings, and settingOps their operations by name.
var settingRoutes, settingOps = func() (routes []subresourceRoute, ops map[string]*operation) {
	all := slices.Clone(storedSettings)
	for _, s := range fixedSettings {
		all = append(all, storedSetting{s.param, s.action, s.ops, [3]func(*request) error{
			(*request).getFixedSetting, (*request).putFixedSetting, (*request).deleteFixedSetting}})
	}
	ops = map[string]*operation{}
	for _, s := range all {
		for i, id := range [...]opID{opGetBucketSetting, opPutBucketSetting, opDeleteBucketSetting} {
			if s.ops[i] == "" {
				continue
			}
			o := operations[id]
			o.name, o.run, o.action = s.ops[i], s.handlers[i], policy.Action("s3:Get"+s.action)
			if o.writes {
				o.action = policy.Action("s3:Put" + s.action)
			}
			routes, ops[o.name] = append(routes, subresourceRoute{s.param, atBucket, o.method, id, o.name}), &o
		}
	}
	return routes, ops
}()

// findFixedSetting returns the entry of fixedSettings that the request addresses.
func (c *request) findFixedSetting() (*fixedSetting, error) {
	for i := range fixedSettings {
		if _, ok := c.params.lookup(fixedSettings[i].param); ok {
			return &fixedSettings[i], nil
		}
	}
	return nil, newError("InternalError", "")
}

// getFixedSetting responds with the value of a bucket setting that cannot be changed in granary, such as
// transfer acceleration.
func (c *request) getFixedSetting() error {
	s, err := c.findFixedSetting()
	if err != nil {
		return err
	}
	if s.code != "" {
		return newError(s.code, toSentence(s.note)).addDetail("BucketName", c.bucketName)
	}
	if _, one := c.params.lookup("id"); one {
		return newError("NoSuchConfiguration", toSentence(s.note))
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.b = append(d.b, xmlDeclaration...)
		d.b = append(d.b, strings.Replace(s.document, ">", ` xmlns="`+xmlNamespace+`">`, 1)...)
	})
}

// putFixedSetting handles a Put of a bucket setting that cannot be changed in granary. It succeeds only if
// the body equals the fixed value.
func (c *request) putFixedSetting() error {
	s, err := c.findFixedSetting()
	if err != nil {
		return err
	}
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	wanted, err := canonicalXML(b)
	if err != nil {
		return err
	}
	if s.document == "" || wanted != s.document {
		message := "This setting cannot be changed: " + s.note + "."
		if s.document != "" {
			message += " The only accepted value is " + s.document + "."
		}
		return newError("NotImplemented", message).addDetail("Operation", c.opName)
	}
	return c.sendEmpty(http.StatusOK)
}

// deleteFixedSetting handles a Delete of a bucket setting that cannot be changed in granary. It succeeds
// without any effect.
func (c *request) deleteFixedSetting() error {
	if _, err := c.findFixedSetting(); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// canonicalXML strips namespaces, attributes, comments and surrounding whitespace from an XML document, so
// that equivalent documents compare equal as strings.
func canonicalXML(b []byte) (string, error) {
	var d xmlWriter
	for in := newLimitedXMLDecoder(b); ; {
		token, err := in.Token()
		if err == io.EOF {
			return string(d.b), nil
		}
		if err != nil {
			return "", errMalformedXML(err)
		}
		switch t := token.(type) {
		case xml.StartElement:
			d.open(t.Name.Local)
		case xml.EndElement:
			d.close(t.Name.Local)
		case xml.CharData:
			d.b = appendXMLText(d.b, strings.TrimSpace(string(t)))
		}
	}
}
