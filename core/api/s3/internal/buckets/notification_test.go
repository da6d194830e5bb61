package buckets

import (
	"reflect"
	"testing"

	"granary/core/api/s3/internal/s3xml"
)

// FuzzNotificationXML checks that the response for an accepted configuration is accepted too, with the same
// destinations and events.
//
//fuzz:others
func FuzzNotificationXML(f *testing.F) {
	f.Add([]byte(`<NotificationConfiguration>
		<TopicConfiguration><Id>a</Id><Topic>arn:aws:sns:::hook</Topic><Event>s3:ObjectCreated:*</Event>
		</TopicConfiguration>
		<QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue><Event>s3:ObjectRemoved:*</Event>
			<Filter><S3Key><FilterRule><Name>prefix</Name><Value>a</Value></FilterRule></S3Key></Filter>
		</QueueConfiguration>
		<CloudFunctionConfiguration><CloudFunction>arn:aws:lambda:::function:hook</CloudFunction>
			<Event>s3:ObjectTagging:*</Event>
		</CloudFunctionConfiguration></NotificationConfiguration>`))
	f.Fuzz(func(t *testing.T, b []byte) {
		rules, err := parseNotification(b)
		if err != nil {
			return
		}
		var d s3xml.Writer
		d.OpenRoot("NotificationConfiguration")
		writeNotification(&d, rules)
		d.Close("NotificationConfiguration")
		again, err := parseNotification(d.Buf)
		if err != nil || len(again) != len(rules) {
			t.Fatalf("%s has %d rules, want %d: %v", d.Buf, len(again), len(rules), err)
		}
		for i, n := range rules {
			if n.Webhook != again[i].Webhook || !reflect.DeepEqual(n.Events, again[i].Events) {
				t.Errorf("rule %d differs in %s", i, d.Buf)
			}
		}
	})
}
