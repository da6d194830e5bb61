package s3

import (
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"granary/core/store/bucket"
)

// destinationKind is a kind of destination in a notification configuration. All kinds denote shared webhooks.
type destinationKind struct {
	element string // name of the element that holds the ARN; the rule's element adds "Configuration"
	service string // service in the ARN
	prefix  string // precedes the name in the resource of the ARN
}

// destinationKinds is in the order of the elements in the response of GetBucketNotificationConfiguration.
var destinationKinds = [...]destinationKind{
	{"Topic", "sns", ""}, {"Queue", "sqs", ""}, {"CloudFunction", "lambda", "function:"}}

// webhookName returns the name of the shared webhook that an ARN of this kind denotes. The region and account are
// ignored, so that a configuration that was written for AWS works unchanged.
func (k destinationKind) webhookName(arn string) (name string, ok bool) {
	fields := strings.SplitN(arn, ":", 6) // arn:partition:service:region:account:resource
	if len(fields) < 6 || fields[0] != "arn" || !strings.HasPrefix(fields[1], "aws") || fields[2] != k.service {
		return "", false
	}
	name, ok = strings.CutPrefix(fields[5], k.prefix)
	return name, ok && bucket.CheckWebhookName(name) == nil
}

// getNotification handles the S3 GetBucketNotificationConfiguration operation.
func (c *request) getNotification() error {
	return c.sendXMLResult(func(d *xmlWriter) { d.writeNotification(c.bucket.NotificationRules) })
}

// putNotification handles the S3 PutBucketNotificationConfiguration operation.
func (c *request) putNotification() error {
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	rules, err := parseNotification(b)
	if err != nil {
		return err
	}
	if err := c.checkDestinations(rules); err != nil {
		return err
	}
	if err := c.h.buckets.SetNotificationRules(c.ctx, c.bucket, rules); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// checkDestinations checks that the bucket may use the shared webhook of each rule. A webhook that is reserved
// for other buckets is reported like one that does not exist.
func (c *request) checkDestinations(rules []bucket.NotificationRule) error {
	var checked, missing []string
	for _, n := range rules {
		if slices.Contains(checked, n.Webhook) {
			continue
		}
		if checked = append(checked, n.Webhook); len(checked) > bucket.DestinationsMax {
			break // SetNotificationRules refuses the rules
		}
		if _, err := c.h.buckets.WebhookFor(c.ctx, c.bucketName, n.Webhook); errors.Is(err, bucket.ErrNoSuchWebhook) {
			missing = append(missing, n.ARN)
		} else if err != nil {
			return err
		}
	}
	if len(missing) == 0 {
		return nil
	}
	f := newError("InvalidArgument", "Unable to validate the following destination configurations: "+
		sanitizeForMessage(strings.Join(missing, ", "))+". An operator defines destinations with granary webhook set.")
	for i, arn := range missing {
		n := strconv.Itoa(i + 1)
		f = f.addDetail("ArgumentName"+n, sanitizeForMessage(arn)).
			addDetail("ArgumentValue"+n, "The destination does not exist, or this bucket may not use it")
	}
	return f
}

// notificationRule is a TopicConfiguration, QueueConfiguration or CloudFunctionConfiguration element.
type notificationRule struct {
	ID            string   `xml:"Id"`
	Topic         string   `xml:"Topic"`
	Queue         string   `xml:"Queue"`
	CloudFunction string   `xml:"CloudFunction"`
	Event         []string `xml:"Event"`
	Filter        struct {
		S3Key struct {
			FilterRule []struct {
				Name  string `xml:"Name"`
				Value string `xml:"Value"`
			} `xml:"FilterRule"`
		} `xml:"S3Key"`
	} `xml:"Filter"`
}

// parseNotification parses the body of a PutBucketNotificationConfiguration request.
func parseNotification(b []byte) (rules []bucket.NotificationRule, err error) {
	var x struct {
		Topic    []notificationRule `xml:"TopicConfiguration"`
		Queue    []notificationRule `xml:"QueueConfiguration"`
		Function []notificationRule `xml:"CloudFunctionConfiguration"`
	}
	if err := unmarshalConfig(b, "NotificationConfiguration", &x); err != nil {
		return nil, err
	}
	for i, list := range [len(destinationKinds)][]notificationRule{x.Topic, x.Queue, x.Function} {
		for _, r := range list {
			arn := [...]string{r.Topic, r.Queue, r.CloudFunction}[i]
			if arn == "" || arn != r.Topic+r.Queue+r.CloudFunction || len(r.Event) == 0 {
				return nil, errMalformedXML(errors.New("a configuration needs events and one destination of its kind"))
			}
			rule, err := r.toRule(destinationKinds[i], strings.TrimSpace(arn))
			if err != nil {
				return nil, err
			}
			rules = append(rules, rule)
		}
	}
	return rules, nil
}

// toRule validates the element's ARN, events and filters, and converts it.
func (r notificationRule) toRule(kind destinationKind, arn string) (n bucket.NotificationRule, err error) {
	name, ok := kind.webhookName(arn)
	if !ok {
		return n, invalidArgument(kind.element, sanitizeForMessage(arn), "The ARN could not be parsed. It must have "+
			"the form arn:aws:"+kind.service+":::"+kind.prefix+"NAME, with the name of a webhook.")
	}
	n = bucket.NotificationRule{ID: r.ID, ARN: arn, Webhook: name}
	for _, event := range trimAll(r.Event) {
		pattern, ok := strings.CutPrefix(event, "s3:")
		if !ok || bucket.CheckEventPattern(pattern) != nil {
			return n, invalidArgument("Event", sanitizeForMessage(event), "The event "+sanitizeForMessage(event)+
				" is not supported for notifications. The supported events are s3:ObjectCreated:*, "+
				"s3:ObjectRemoved:*, s3:LifecycleExpiration:*, s3:ObjectTagging:* and s3:ObjectAcl:Put.")
		}
		n.Events = append(n.Events, pattern)
	}
	unset := map[string]*string{"prefix": &n.Prefix, "suffix": &n.Suffix}
	for _, f := range r.Filter.S3Key.FilterRule {
		name := strings.ToLower(strings.TrimSpace(f.Name))
		switch {
		case name != "prefix" && name != "suffix":
			return n, invalidArgument("FilterRule.Name", sanitizeForMessage(f.Name),
				"The name of a filter rule must be either prefix or suffix.")
		case unset[name] == nil:
			return n, invalidArgument("FilterRule.Name", f.Name, "A filter cannot have more than one "+name+" rule.")
		}
		*unset[name], unset[name] = f.Value, nil
	}
	return n, nil
}

// writeNotification appends the response document of GetBucketNotificationConfiguration.
func (d *xmlWriter) writeNotification(rules []bucket.NotificationRule) {
	d.openRoot("NotificationConfiguration")
	for _, kind := range destinationKinds {
		for _, n := range rules {
			if _, ok := kind.webhookName(n.ARN); !ok {
				continue
			}
			d.open(kind.element + "Configuration")
			d.writeText("Id", n.ID)
			d.writeText(kind.element, n.ARN)
			for _, event := range n.Events {
				d.writeText("Event", "s3:"+event)
			}
			d.writeKeyFilter(n)
			d.close(kind.element + "Configuration")
		}
	}
	d.close("NotificationConfiguration")
}

// writeKeyFilter appends the Filter element of a rule that has one. S3 capitalizes the names of the filter rules,
// regardless of how they were written.
func (d *xmlWriter) writeKeyFilter(n bucket.NotificationRule) {
	if n.Prefix == "" && n.Suffix == "" {
		return
	}
	d.open("Filter")
	d.open("S3Key")
	for _, f := range [...][2]string{{"Prefix", n.Prefix}, {"Suffix", n.Suffix}} {
		if f[1] != "" {
			d.open("FilterRule")
			d.writeText("Name", f[0])
			d.writeText("Value", f[1])
			d.close("FilterRule")
		}
	}
	d.close("S3Key")
	d.close("Filter")
}
