package s3

import (
	"context"
	"reflect"
	"strings"
	"testing"

	"granary/core/store/bucket"
)

// WebhookFor finds the webhooks whose names start with "hook".
func (s *fakeStore) WebhookFor(_ context.Context, _, name string) (bucket.Webhook, error) {
	if !strings.HasPrefix(name, "hook") {
		return bucket.Webhook{}, bucket.ErrNoSuchWebhook
	}
	return bucket.Webhook{Name: name}, nil
}

func (s *fakeStore) SetNotificationRules(_ context.Context, b bucket.Bucket, rules []bucket.NotificationRule) error {
	defer s.lock()()
	b.NotificationRules = rules
	s.buckets[b.Name] = b
	return nil
}

func queueRule(arn, rest string) string {
	return "<QueueConfiguration><Id>q</Id><Queue>" + arn + "</Queue><Event>s3:ObjectCreated:*</Event>" + rest +
		"</QueueConfiguration>"
}

func keyFilter(namesAndValues ...string) string {
	doc := "<Filter><S3Key>"
	for i := 0; i < len(namesAndValues); i += 2 {
		doc += "<FilterRule><Name>" + namesAndValues[i] + "</Name><Value>" + namesAndValues[i+1] +
			"</Value></FilterRule>"
	}
	return doc + "</S3Key></Filter>"
}

const (
	hookARN   = "arn:aws:sqs:eu-west-3:123456789012:hook"
	topicRule = "<TopicConfiguration><Id>t</Id><Topic>arn:aws:sns:::hook2</Topic>" +
		"<Event>s3:LifecycleExpiration:*</Event><Event>s3:ObjectRestore:*</Event></TopicConfiguration>"
	functionRule = "<CloudFunctionConfiguration><Id>f</Id><CloudFunction>arn:aws:lambda:::function:hook" +
		"</CloudFunction><Event>s3:ObjectTagging:Delete</Event></CloudFunctionConfiguration>"
)

// TestNotificationConfiguration checks that a configuration is returned as S3 returns it, and that a refused one
// leaves the previous configuration in place.
func TestNotificationConfiguration(t *testing.T) {
	w := newWorld(t)
	w.do(ask{method: "PUT", target: "/bucket"})
	filtered := queueRule(hookARN, keyFilter("Prefix", "in/", "Suffix", " .jpg"))
	stored := ""
	for _, c := range []struct {
		rules  string
		status int
		want   string // the stored rules, or a part of the error
	}{
		{topicRule + filtered + functionRule, 200, topicRule + filtered + functionRule},
		{queueRule(hookARN, keyFilter("prefix", "in/", "SUFFIX", " .jpg")), 200, filtered},
		{queueRule("hook", ""), 400, "<ArgumentName>Queue</ArgumentName><ArgumentValue>hook<"},
		{queueRule("arn:aws:sns:::hook", ""), 400, "could not be parsed"},
		{queueRule("arn:minio:sqs::a:hook", ""), 400, "could not be parsed"},
		{queueRule("arn:aws:sqs:::a", "") + queueRule("arn:aws:sqs:::b", ""), 400,
			"<ArgumentName2>arn:aws:sqs:::b<"},
		{queueRule(hookARN, keyFilter("infix", "a")), 400, "<ArgumentName>FilterRule.Name<"},
		{queueRule(hookARN, keyFilter("prefix", "a", "Prefix", "b")), 400, "more than one prefix"},
		{queueRule(hookARN, "<Event>s3:ObjectAccessed:*</Event>"), 400, "<ArgumentName>Event<"},
		{queueRule(hookARN, "<Event>s3:Replication:*</Event>"), 400, "<ArgumentName>Event<"},
		{queueRule(hookARN, "<Topic>arn:aws:sns:::hook</Topic>"), 400, "MalformedXML"},
		{queueRule(hookARN, "<Later/>"), 400, "MalformedXML"},
		{"<EventBridgeConfiguration/>", 501, "NotImplemented"},
		{"", 200, ""},
	} {
		put := ask{method: "PUT", target: "/bucket?notification",
			body: "<NotificationConfiguration>" + c.rules + "</NotificationConfiguration>"}
		resp := w.do(put)
		if body := text(resp); resp.StatusCode != c.status || c.status != 200 && !strings.Contains(body, c.want) {
			t.Errorf("%s: status %d, %s; want %d, %s", c.rules, resp.StatusCode, body, c.status, c.want)
		}
		if c.status == 200 {
			stored = c.want
		}
		got := text(w.do(ask{method: "GET", target: "/bucket?notification"}))
		if !strings.HasSuffix(got, xmlNamespace+`">`+stored+"</NotificationConfiguration>") {
			t.Errorf("after %s: got %s, want %s", c.rules, got, stored)
		}
	}
}

// FuzzNotificationXML checks that the response for an accepted configuration is accepted too, with the same
// destinations and events.
//
//fuzz:others
func FuzzNotificationXML(f *testing.F) {
	f.Add([]byte("<NotificationConfiguration>" + topicRule + queueRule(hookARN, keyFilter("prefix", "a")) +
		functionRule + "</NotificationConfiguration>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		rules, err := parseNotification(b)
		if err != nil {
			return
		}
		var d xmlWriter
		d.writeNotification(rules)
		again, err := parseNotification(d.b)
		if err != nil || len(again) != len(rules) {
			t.Fatalf("%s has %d rules, want %d: %v", d.b, len(again), len(rules), err)
		}
		for i, n := range rules {
			if n.Webhook != again[i].Webhook || !reflect.DeepEqual(n.Events, again[i].Events) {
				t.Errorf("rule %d differs in %s", i, d.b)
			}
		}
	})
}
