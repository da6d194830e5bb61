package buckets

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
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

// minioARNPrefix begins MinIO's name for a webhook, arn:minio:sqs:REGION:NAME:webhook.
const minioARNPrefix = "arn:minio:"

// mcDefaultEvents are the events that "mc event add" selects if it is given none. The last one stands for reads, for
// which granary has no events. It is left out of such a rule, but refused wherever a client has chosen it.
var mcDefaultEvents = []string{"s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectAccessed:*"}

// webhookName returns the name of the shared webhook that an ARN of this kind denotes. The region and account are
// ignored, so that a configuration that was written for AWS or MinIO works unchanged.
func (k destinationKind) webhookName(arn string) (name string, ok bool) {
	fields := strings.SplitN(arn, ":", 6) // arn:partition:service:region:account:resource
	if len(fields) < 6 || fields[0] != "arn" || fields[2] != k.service {
		return "", false
	}
	switch {
	case strings.HasPrefix(fields[1], "aws"):
		name, ok = strings.CutPrefix(fields[5], k.prefix)
	case strings.HasPrefix(arn, minioARNPrefix):
		name, ok = fields[4], k.service == "sqs" && fields[5] == "webhook"
	}
	return name, ok && bucket.CheckWebhookName(name) == nil
}

// getNotification handles the S3 GetBucketNotificationConfiguration operation.
func getNotification(w *response.Writer, _ *request.Request, a *access.Authorization) error {
	return w.SendXMLResult("NotificationConfiguration", func(d *s3xml.Writer) {
		writeNotification(d, a.Bucket.NotificationRules)
	})
}

// putNotification handles the S3 PutBucketNotificationConfiguration operation.
func (h *Handlers) putNotification(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	rules, err := readConfiguration(a, s3xml.SettingBodyMax, parseNotification)
	if err != nil {
		return err
	}
	if err := h.checkDestinations(r, rules); err != nil {
		return err
	}
	return h.Buckets.SetNotificationRules(r.Context, a.Bucket, rules)
}

// checkDestinations checks that the bucket may use the shared webhook of each rule. A webhook that is reserved
// for other buckets is reported like one that does not exist.
func (h *Handlers) checkDestinations(r *request.Request, rules []bucket.NotificationRule) error {
	var checked, missing []string
	for _, n := range rules {
		if slices.Contains(checked, n.Webhook) {
			continue
		}
		checked = append(checked, n.Webhook)
		if len(checked) > bucket.DestinationsMax {
			break // SetNotificationRules refuses the rules
		}
		_, err := h.Buckets.WebhookFor(r.Context, r.ResolvedBucket, n.Webhook)
		if errors.Is(err, bucket.ErrNoSuchWebhook) {
			missing = append(missing, n.ARN)
		} else if err != nil {
			return err
		}
	}

	if len(missing) == 0 {
		return nil
	}
	f := s3err.New("InvalidArgument", "Unable to validate the following destination configurations: "+
		s3err.Sanitize(strings.Join(missing, ", "))+". An operator defines destinations with granary webhook set.")
	for i, arn := range missing {
		n := strconv.Itoa(i + 1)
		f = f.AddDetail("ArgumentName"+n, s3err.Sanitize(arn)).
			AddDetail("ArgumentValue"+n, "The destination does not exist, or this bucket may not use it")
	}
	return f
}

// notificationRuleElement is a TopicConfiguration, QueueConfiguration or CloudFunctionConfiguration element.
type notificationRuleElement struct {
	ID            string   `xml:"Id"`
	Topic         string   `xml:"Topic"`
	Queue         string   `xml:"Queue"`
	CloudFunction string   `xml:"CloudFunction"`
	Event         []string `xml:"Event"`
	FilterRule    []struct {
		Name  string `xml:"Name"`
		Value string `xml:"Value"`
	} `xml:"Filter>S3Key>FilterRule"`
}

// parseNotification parses the body of a PutBucketNotificationConfiguration request.
func parseNotification(b []byte) (rules []bucket.NotificationRule, err error) {
	var x struct {
		Topic    []notificationRuleElement `xml:"TopicConfiguration"`
		Queue    []notificationRuleElement `xml:"QueueConfiguration"`
		Function []notificationRuleElement `xml:"CloudFunctionConfiguration"`
	}
	if err := s3xml.UnmarshalConfig(b, "NotificationConfiguration", &x); err != nil {
		return nil, err
	}

	for i, list := range [len(destinationKinds)][]notificationRuleElement{x.Topic, x.Queue, x.Function} {
		for _, r := range list {
			arn := [...]string{r.Topic, r.Queue, r.CloudFunction}[i]
			if arn == "" || arn != r.Topic+r.Queue+r.CloudFunction || len(r.Event) == 0 {
				return nil,
					s3xml.ErrMalformed(errors.New("a configuration needs events and one destination of its kind"))
			}
			rule, err := r.toRule(destinationKinds[i], strings.TrimSpace(arn))
			if err != nil {
				return nil, err
			}
			if !repeatsRule(rules, rule) {
				rules = append(rules, rule)
			}
		}
	}
	return rules, nil
}

// repeatsRule reports whether n has no ID, and otherwise equals one of the rules. "mc event add" appends such a rule
// each time that a setup script runs, and relies on the server to prevent duplicate events.
func repeatsRule(rules []bucket.NotificationRule, n bucket.NotificationRule) bool {
	return n.ID == "" && slices.ContainsFunc(rules, func(o bucket.NotificationRule) bool {
		return o.ARN == n.ARN && o.Prefix == n.Prefix && o.Suffix == n.Suffix && slices.Equal(o.Events, n.Events)
	})
}

// toRule validates the element's ARN, events and filters, and converts it.
func (e notificationRuleElement) toRule(kind destinationKind, arn string) (n bucket.NotificationRule, err error) {
	name, ok := kind.webhookName(arn)
	if !ok {
		return n, s3err.InvalidArgument(kind.element, s3err.Sanitize(arn), "The ARN could not be parsed. It must have "+
			"the form arn:aws:"+kind.service+":::"+kind.prefix+"NAME, with the name of a webhook.")
	}

	n = bucket.NotificationRule{ID: e.ID, ARN: arn, Webhook: name}
	events := trimAll(e.Event)
	if slices.Equal(events, mcDefaultEvents) {
		events = events[:len(events)-1]
	}
	for _, event := range events {
		pattern, ok := strings.CutPrefix(event, "s3:")
		if !ok || bucket.CheckEventPattern(pattern) != nil {
			return n, s3err.InvalidArgument("Event", s3err.Sanitize(event), "The event "+s3err.Sanitize(event)+
				" is not supported for notifications. The supported events are s3:ObjectCreated:*, "+
				"s3:ObjectRemoved:*, s3:LifecycleExpiration:*, s3:ObjectTagging:* and s3:ObjectAcl:Put.")
		}
		n.Events = append(n.Events, pattern)
	}

	// Each filter may be given once, so its entry is cleared when it is used.
	unset := map[string]*string{"prefix": &n.Prefix, "suffix": &n.Suffix}
	for _, f := range e.FilterRule {
		name := strings.ToLower(strings.TrimSpace(f.Name))
		switch {
		case name != "prefix" && name != "suffix":
			return n, s3err.InvalidArgument("FilterRule.Name", s3err.Sanitize(f.Name),
				"The name of a filter rule must be either prefix or suffix.")
		case unset[name] == nil:
			return n, s3err.InvalidArgument("FilterRule.Name", f.Name,
				"A filter cannot have more than one "+name+" rule.")
		}
		*unset[name], unset[name] = f.Value, nil
	}
	return n, nil
}

// writeNotification appends the content of the response document of GetBucketNotificationConfiguration.
func writeNotification(d *s3xml.Writer, rules []bucket.NotificationRule) {
	for _, kind := range destinationKinds {
		for _, n := range rules {
			if _, ok := kind.webhookName(n.ARN); !ok {
				continue
			}
			d.Open(kind.element + "Configuration")
			d.WriteText("Id", n.ID)
			d.WriteText(kind.element, n.ARN)
			for _, event := range n.Events {
				d.WriteText("Event", "s3:"+event)
			}
			writeKeyFilter(d, n)
			d.Close(kind.element + "Configuration")
		}
	}
}

// writeKeyFilter appends the Filter element of a rule that has one. S3 capitalizes the names of the filter rules,
// regardless of how they were written.
func writeKeyFilter(d *s3xml.Writer, n bucket.NotificationRule) {
	if n.Prefix == "" && n.Suffix == "" {
		return
	}
	d.Open("Filter")
	d.Open("S3Key")
	for _, f := range [...][2]string{{"Prefix", n.Prefix}, {"Suffix", n.Suffix}} {
		if f[1] != "" {
			d.Open("FilterRule")
			d.WriteText("Name", f[0])
			d.WriteText("Value", f[1])
			d.Close("FilterRule")
		}
	}
	d.Close("S3Key")
	d.Close("Filter")
}
