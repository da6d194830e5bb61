//go:build linux

package clients

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7/pkg/signer"

	"granary/bench/cluster"
)

// accessProbe is a request that shows whether a store allows something. It changes nothing that other probes depend
// on: changes of settings have a malformed body, which a store rejects only after it has authorized them.
//
// In its texts, BUCKET is a bucket, PLAIN an object without tags, TAGGED one with a tag, OLD either, and NEW a key
// that may be written. LISTING stands for the parameters of a listing.
type accessProbe struct {
	request string // the method and the path
	header  string // NAME: VALUE
	body    string
	referer string
	// losses names the kinds of loss in a receipt that each explain why granary refuses the request.
	losses string
	// sameAs is a request that reveals at least as much. The guide lists these as the exceptions to the rule that
	// granary refuses what MinIO refuses.
	sameAs string
}

const (
	probeTags     = "<Tagging><TagSet><Tag><Key>color</Key><Value>red</Value></Tag></TagSet></Tagging>"
	malformedBody = "<Malformed"
)

var accessProbes = []accessProbe{
	{request: "GET /", losses: "bucket-list"}, // allowed if the answer has the bucket
	{request: "PUT /BUCKET", losses: "create-bucket anonymous"},
	{request: "DELETE /BUCKET", losses: "anonymous"},
	{request: "HEAD /BUCKET", sameAs: "GET /BUCKET?location"},
	{request: "GET /BUCKET?location"},
	{request: "GET /BUCKET?LISTING"},
	{request: "GET /BUCKET?list-type=2&LISTING"},
	{request: "GET /BUCKET?versions&LISTING", losses: "version-list public-versions"},
	{request: "GET /BUCKET?uploads"},
	{request: "GET /BUCKET?versioning"},
	{request: "GET /BUCKET?tagging"},
	{request: "GET /BUCKET?encryption"},
	{request: "GET /BUCKET?object-lock"},
	{request: "GET /BUCKET?acl"},
	{request: "GET /BUCKET?requestPayment"},
	{request: "GET /BUCKET?policy", losses: "anonymous"},
	{request: "GET /BUCKET?policyStatus", losses: "anonymous"},
	{request: "GET /BUCKET?lifecycle", losses: "anonymous"},
	{request: "GET /BUCKET?notification", losses: "anonymous"},
	{request: "GET /BUCKET?website", losses: "anonymous"},
	{request: "GET /BUCKET?cors", losses: "anonymous"},
	{request: "PUT /BUCKET?policy", body: malformedBody, losses: "anonymous"},
	{request: "PUT /BUCKET?versioning", body: malformedBody, losses: "anonymous"},
	{request: "PUT /BUCKET?lifecycle", body: malformedBody, losses: "anonymous"},
	{request: "PUT /BUCKET?tagging", body: malformedBody, losses: "anonymous"},
	{request: "PUT /BUCKET?notification", body: malformedBody, losses: "anonymous"},
	{request: "PUT /BUCKET?acl", header: "X-Amz-Acl: private", losses: "anonymous"},

	{request: "GET /BUCKET/OLD", losses: "tag-keys"},
	{request: "HEAD /BUCKET/OLD", losses: "tag-keys"},
	{request: "GET /BUCKET/OLD?versionId=null", losses: "tag-keys public-versions"},
	{request: "GET /BUCKET/OLD?tagging", losses: "tag-keys"},
	{request: "GET /BUCKET/OLD?tagging&versionId=null", losses: "tag-keys public-versions"},
	{request: "GET /BUCKET/OLD?retention"},
	{request: "GET /BUCKET/OLD?legal-hold"},
	{request: "GET /BUCKET/OLD?acl", losses: "acl"},
	{request: "PUT /BUCKET/OLD?acl", header: "X-Amz-Acl: private", losses: "acl"},
	{request: "GET /BUCKET/PLAIN?attributes", header: "X-Amz-Object-Attributes: ETag", losses: "conditions"},
	{
		request: "GET /BUCKET/PLAIN?attributes&versionId=null",
		header:  "X-Amz-Object-Attributes: ETag",
		losses:  "conditions version-attributes",
	},
	{request: "PUT /BUCKET/TAGGED?tagging", body: probeTags, losses: "anonymous"},
	{request: "PUT /BUCKET/TAGGED?tagging&versionId=null", body: probeTags, losses: "anonymous"},
	{request: "DELETE /BUCKET/PLAIN?tagging", losses: "tag-keys"},

	{request: "PUT /BUCKET/NEW"},
	{request: "PUT /BUCKET/NEW", header: "X-Amz-Storage-Class: STANDARD"},
	{request: "PUT /BUCKET/NEW", header: "X-Amz-Tagging: color=red&size=1", losses: "tags"},
	{request: "PUT /BUCKET/NEW", header: "X-Amz-Copy-Source: /BUCKET/PLAIN", losses: "conditions"},
	{request: "POST /BUCKET/NEW?uploads"},
	{request: "GET /BUCKET/NEW?uploadId=none"},
	{request: "DELETE /BUCKET/NEW?uploadId=none"},
	{request: "DELETE /BUCKET/NEW"},
	{request: "DELETE /BUCKET/NEW?versionId=null", losses: "public-versions"},
	{request: "POST /BUCKET?delete", body: "<Delete><Object><Key>NEW</Key></Object></Delete>", losses: "anonymous"},
}

// probeFolders lists the folders in which every bucket has the objects plain.txt and tagged.jpg.
var probeFolders = []string{"", "pub/", "old-logs/"}

// instantiate replaces the placeholders of a probe with random values.
func (p accessProbe) instantiate(r *rand.Rand, bucket, user string) accessProbe {
	folder, home := pick(r, probeFolders), "home/"+user+"/"
	if user == "" {
		home = "home/"
	}
	values := strings.NewReplacer(
		"BUCKET", bucket,
		"PLAIN", folder+"plain.txt",
		"TAGGED", folder+"tagged.jpg",
		"OLD", folder+pick(r, []string{"plain.txt", "tagged.jpg"}),
		"NEW", pick(r, []string{"new.txt", "new-logs", "pub/new.jpg", home + "new"}),
		"LISTING", pick(r, []string{"delimiter=/", "prefix=", "prefix=pub/", "prefix=" + home, "max-keys=1"}))
	for _, text := range []*string{&p.request, &p.header, &p.body, &p.sameAs} {
		*text = values.Replace(*text)
	}
	p.referer = pick(r, []string{"", "https://example.org/"})
	return p
}

// isAllowed sends the probe to a store, signed with key unless that is empty.
func (p accessProbe) isAllowed(ctx context.Context, store *cluster.Cluster, key, bucket string) (bool, error) {
	method, path, _ := strings.Cut(p.request, " ")
	r, err := http.NewRequestWithContext(ctx, method, "http://"+store.Nodes[0].S3+path, strings.NewReader(p.body))
	if err != nil {
		return false, err
	}
	if name, value, ok := strings.Cut(p.header, ": "); ok {
		r.Header.Set(name, value)
	}
	if p.referer != "" {
		r.Header.Set("Referer", p.referer)
	}
	if p.body != "" {
		digest := md5.Sum([]byte(p.body))
		r.Header.Set("Content-Md5", base64.StdEncoding.EncodeToString(digest[:]))
	}
	if key != "" {
		r.Header.Set("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256([]byte(p.body))))
		r = signer.SignV4(*r, key, accessSecret, "", cluster.Region)
	}

	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return false, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return false, err
	case response.StatusCode >= http.StatusInternalServerError:
		return false, fmt.Errorf("%s: %s: %s", p.request, response.Status, body)
	case path == "/":
		return strings.Contains(string(body), "<Name>"+bucket+"</Name>"), nil
	}
	return response.StatusCode != http.StatusForbidden && !strings.Contains(string(body), ">AccessDenied<"), nil
}
