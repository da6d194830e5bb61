package s3_test

import (
	"context"
	"strings"
	"testing"

	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/bucket"
)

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
	minioARN  = "arn:minio:sqs::hook:webhook"
	topicRule = "<TopicConfiguration><Id>t</Id><Topic>arn:aws:sns:::hook2</Topic>" +
		"<Event>s3:LifecycleExpiration:*</Event><Event>s3:ObjectRestore:*</Event></TopicConfiguration>"
	functionRule = "<CloudFunctionConfiguration><Id>f</Id><CloudFunction>arn:aws:lambda:::function:hook" +
		"</CloudFunction><Event>s3:ObjectTagging:Delete</Event></CloudFunctionConfiguration>"
)

// TestNotificationConfiguration checks that a configuration is returned as S3 returns it, and that a refused one
// leaves the previous configuration in place.
func TestNotificationConfiguration(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"hook", "hook2"} {
		w.run(func(ctx context.Context) error {
			hook := bucket.Webhook{Name: name, URL: "http://hooks.example.org"}
			_, err := w.buckets.Cluster().SetWebhook(ctx, hook, true)
			return err
		})
	}
	filtered := queueRule(hookARN, keyFilter("Prefix", "in/", "Suffix", " .jpg"))
	const removed, accessed = "<Event>s3:ObjectRemoved:*</Event>", "<Event>s3:ObjectAccessed:*</Event>"
	fromMC, withoutReads := queueRule(minioARN, removed+accessed), queueRule(minioARN, removed)
	sameWithID := strings.Replace(withoutReads, ">q<", ">r<", 1)
	stored := ""
	for _, c := range []struct {
		rules  string
		status int
		want   string // the stored rules, or a part of the error
	}{
		{rules: topicRule + filtered + functionRule, status: 200, want: topicRule + filtered + functionRule},
		{rules: queueRule(hookARN, keyFilter("prefix", "in/", "SUFFIX", " .jpg")), status: 200, want: filtered},
		{rules: fromMC, status: 200, want: withoutReads},
		{rules: withoutReads + strings.Replace(fromMC, "<Id>q</Id>", "", 1), status: 200, want: withoutReads},
		{rules: withoutReads + sameWithID, status: 200, want: withoutReads + sameWithID},
		{rules: queueRule("arn:minio:sqs::absent:webhook", ""), status: 400, want: "does not exist"},
		{rules: queueRule("hook", ""), status: 400, want: "<ArgumentName>Queue</ArgumentName><ArgumentValue>hook<"},
		{rules: queueRule("arn:aws:sns:::hook", ""), status: 400, want: "could not be parsed"},
		{rules: queueRule("arn:minio:sqs::a:hook", ""), status: 400, want: "could not be parsed"},
		{
			rules:  queueRule("arn:aws:sqs:::a", "") + queueRule("arn:aws:sqs:::b", ""),
			status: 400,
			want:   "<ArgumentName2>arn:aws:sqs:::b<",
		},
		{rules: queueRule(hookARN, keyFilter("infix", "a")), status: 400, want: "<ArgumentName>FilterRule.Name<"},
		{rules: queueRule(hookARN, keyFilter("prefix", "a", "Prefix", "b")), status: 400, want: "more than one prefix"},
		{rules: queueRule(hookARN, "<Event>s3:ObjectAccessed:*</Event>"), status: 400, want: "<ArgumentName>Event<"},
		{rules: queueRule(hookARN, "<Event>s3:Replication:*</Event>"), status: 400, want: "<ArgumentName>Event<"},
		{rules: queueRule(hookARN, "<Topic>arn:aws:sns:::hook</Topic>"), status: 400, want: "MalformedXML"},
		{rules: queueRule(hookARN, "<Later/>"), status: 400, want: "MalformedXML"},
		{rules: "<EventBridgeConfiguration/>", status: 501, want: "NotImplemented"},
		{status: 200},
	} {
		put := ask{
			method: "PUT",
			target: "/bucket?notification",
			body:   "<NotificationConfiguration>" + c.rules + "</NotificationConfiguration>",
		}
		resp := w.do(put)
		if body := text(resp); resp.StatusCode != c.status || (c.status != 200 && !strings.Contains(body, c.want)) {
			t.Errorf("%s: status %d, %s; want %d, %s", c.rules, resp.StatusCode, body, c.status, c.want)
		}
		if c.status == 200 {
			stored = c.want
		}
		got := text(w.do(ask{method: "GET", target: "/bucket?notification"}))
		if !strings.HasSuffix(got, s3xml.Namespace+`">`+stored+"</NotificationConfiguration>") {
			t.Errorf("after %s: got %s, want %s", c.rules, got, stored)
		}
	}
}
