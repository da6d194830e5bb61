package s3

import (
	"encoding/xml"
	"io"
	"net/http"
	"strings"

	"granary/core/s3/policy"
)

// fixedSetting is an S3 bucket setting that has a fixed value in granary. Get returns the value, and a Put of
// exactly that value succeeds, as does Delete, which restores the default. Any other Put is rejected.
type fixedSetting struct {
	param string // sub-resource parameter
	at    resourceLevel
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
	{"accelerate", atBucket, "AccelerateConfiguration", [3]string{"GetBucketAccelerateConfiguration",
		"PutBucketAccelerateConfiguration"}, "<AccelerateConfiguration></AccelerateConfiguration>", "",
		"requests can be sent to any node"},
	{"analytics", atBucket, "AnalyticsConfiguration", [3]string{"GetBucketAnalyticsConfiguration",
		"PutBucketAnalyticsConfiguration", "DeleteBucketAnalyticsConfiguration"}, emptyListDocument("Analytics"),
		"", "analytics are not supported"},
	{"encryption", atBucket, "EncryptionConfiguration", [3]string{"GetBucketEncryption",
		"PutBucketEncryption", "DeleteBucketEncryption"}, "",
		"ServerSideEncryptionConfigurationNotFoundError", "not all storage nodes encrypt data at rest; if all " +
			"do, the setting is AES256"},
	{"intelligent-tiering", atBucket, "IntelligentTieringConfiguration",
		[3]string{"GetBucketIntelligentTieringConfiguration", "PutBucketIntelligentTieringConfiguration",
			"DeleteBucketIntelligentTieringConfiguration"}, emptyListDocument("IntelligentTiering"), "",
		"all objects are stored the same way"},
	{"inventory", atBucket, "InventoryConfiguration", [3]string{"GetBucketInventoryConfiguration",
		"PutBucketInventoryConfiguration", "DeleteBucketInventoryConfiguration"}, emptyListDocument("Inventory"),
		"", "inventories are not supported: list the bucket instead"},
	{"logging", atBucket, "BucketLogging", [3]string{"GetBucketLogging", "PutBucketLogging"},
		"<BucketLoggingStatus></BucketLoggingStatus>", "", "access logs are not written to buckets"},
	{"metrics", atBucket, "MetricsConfiguration", [3]string{"GetBucketMetricsConfiguration",
		"PutBucketMetricsConfiguration", "DeleteBucketMetricsConfiguration"}, emptyListDocument("Metrics"), "",
		"nodes export Prometheus metrics instead"},
	{"notification", atBucket, "BucketNotification", [3]string{"GetBucketNotificationConfiguration",
		"PutBucketNotificationConfiguration"}, "<NotificationConfiguration></NotificationConfiguration>",
		"", "operators configure event notifications with granary bucket notify"},
	{"ownershipControls", atBucket, "BucketOwnershipControls", [3]string{"GetBucketOwnershipControls",
		"PutBucketOwnershipControls", "DeleteBucketOwnershipControls"},
		"<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>" +
			"</OwnershipControls>", "", "objects belong to the bucket's owner"},
	{"replication", atBucket, "ReplicationConfiguration", [3]string{"GetBucketReplication",
		"PutBucketReplication", "DeleteBucketReplication"}, "", "ReplicationConfigurationNotFoundError",
		"operators configure bucket replication with `granary bucket replicate`"},
	{"requestPayment", atBucket, "BucketRequestPayment", [3]string{"GetBucketRequestPayment",
		"PutBucketRequestPayment"},
		"<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>", "",
		"there is no billing"},
}

// emptyListDocument returns the XML document for an empty list of configurations of the given kind.
func emptyListDocument(kind string) string {
	root := "ListBucket" + kind + "ConfigurationsResult>"
	return "<" + root + "<IsTruncated>false</IsTruncated></" + root
}

// subresourceRoutes returns the routes for the setting's Get, Put and Delete operations.
func (s *fixedSetting) subresourceRoutes() (all []subresourceRoute) {
	ops := [...][3]opID{
		atBucket: {opGetBucketSetting, opPutBucketSetting, opDeleteBucketSetting},
		atObject: {opGetObjectSetting, opPutObjectSetting, opDeleteObjectSetting},
	}
	for i, name := range s.ops {
		if name != "" {
			all = append(all, subresourceRoute{s.param, s.at, [...]string{get, put, del}[i], ops[s.at][i], name})
		}
	}
	return all
}

// fixedSettingRoutes returns the routes of all S3 settings that have a fixed value in granary.
func fixedSettingRoutes() (all []subresourceRoute) {
	for i := range fixedSettings {
		all = append(all, fixedSettings[i].subresourceRoutes()...)
	}
	return all
}

// fixedSettingOps maps the name of each operation on a fixed setting to its description.
var fixedSettingOps = func() map[string]*operation {
	all := map[string]*operation{}
	for _, s := range fixedSettings {
		for _, by := range s.subresourceRoutes() {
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

// findFixedSetting returns the entry of fixedSettings that the request addresses. For an object setting, the
// object must exist.
func (c *request) findFixedSetting() (*fixedSetting, error) {
	if c.at == atObject {
		if _, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version); err != nil {
			return nil, err
		}
	}
	for i := range fixedSettings {
		if _, ok := c.params.lookup(fixedSettings[i].param); ok && fixedSettings[i].at == c.at {
			if fixedSettings[i].param == encryptedSetting.param && c.h.encrypted() {
				return &encryptedSetting, nil
			}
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
		return newError(s.code, toSentence(s.note))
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
	if s.document == "" || strings.Replace(wanted, noBucketKey, "", 1) != s.document {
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
