//go:build linux

package clients

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
)

type jsonObject = map[string]any

// The elements of random policies. Repetitions make an element more likely. NotAction is missing, because the tested
// version of MinIO cannot store it.
var (
	policyActions = strings.Fields(`* * * * * * Get* Put* List* Delete* *Object *Tagging GetObject* GetObjectVersion*
		GetObject GetObject GetObject PutObject PutObject DeleteObject DeleteObject ListBucket ListBucket
		GetObjectVersion DeleteObjectVersion ListBucketVersions GetObjectAttributes GetObjectVersionAttributes
		GetObjectTagging PutObjectTagging DeleteObjectTagging GetObjectVersionTagging PutObjectVersionTagging
		AbortMultipartUpload ListMultipartUploadParts ListBucketMultipartUploads ListAllMyBuckets CreateBucket
		DeleteBucket HeadBucket GetBucketLocation GetBucketPolicy PutBucketPolicy GetBucketVersioning
		PutBucketVersioning PutLifecycleConfiguration GetBucketTagging GetBucketCors GetObjectRetention`)
	identityResources = strings.Fields(`* * * * */* data data data/* data/* data/* data/ data* data? data?* d?ta d?ta/*
		data2/* data/pub/* data/pub data/*.jpg data/plain.txt */pub/* *.txt *-logs *-logs/* app-logs
		data/home/${aws:username}/* */home/${aws:userid}/*`)
	bucketResources = strings.Fields(`BUCKET BUCKET BUCKET BUCKET/* BUCKET/* BUCKET/* BUCKET* * BUCKET/pub/*
		BUCKET/*.jpg BUCKET/plain.txt`)

	stringOperators = strings.Fields(`StringEquals StringNotEquals StringLike StringNotLike StringEqualsIgnoreCase
		ForAllValues:StringEquals ForAllValues:StringNotLike ForAnyValue:StringLike ForAnyValue:StringNotEquals Null`)
	numericOperators = strings.Fields("NumericLessThan NumericNotEquals NumericGreaterThanEquals Null")

	policyConditions = []struct {
		key       string
		operators []string
		values    []string
		actions   string // those with which the key is used, or "" for all
	}{
		{"aws:SourceIp", []string{"IpAddress", "NotIpAddress"}, []string{"127.0.0.0/8", "192.0.2.0/24"}, ""},
		{"aws:SecureTransport", []string{"Bool"}, []string{"true", "false"}, ""},
		{"aws:CurrentTime", []string{"DateLessThan", "DateGreaterThan"}, []string{"2020-01-01T00:00:00Z"}, ""},
		{"aws:EpochTime", numericOperators, []string{"1000"}, ""},
		{"aws:Referer", stringOperators, []string{"https://example.org/", "https://*", "*"}, ""},
		{"aws:username", stringOperators, []string{"user1*", "*", "${aws:userid}"}, ""},
		{"aws:userid", stringOperators, []string{"user1*", "${aws:username}"}, ""},
		{"s3:authType", stringOperators, []string{"REST-HEADER", "*"}, ""},
		{"s3:signatureversion", stringOperators, []string{"AWS4-HMAC-SHA256", "AWS"}, ""},
		{"s3:prefix", stringOperators, []string{"", "pub/", "pub/*"}, "* ListBucket ListBucketVersions"},
		{"s3:prefix", stringOperators, []string{"*", "home/${aws:username}/"}, "* ListBucket"},
		{"s3:delimiter", stringOperators, []string{"/"}, "* ListBucket"},
		{"s3:x-amz-copy-source", []string{"StringLike", "StringNotLike", "Null"}, []string{"/data/*"}, "PutObject"},
		{"s3:x-amz-server-side-encryption", []string{"StringNotEquals", "Null"}, []string{"AES256"}, "* PutObject"},
		{"s3:object-lock-mode", stringOperators, []string{"GOVERNANCE"}, "* PutObject"},
		{"s3:max-keys", numericOperators, []string{"1", "10"}, "* ListBucket"},
		{"s3:x-amz-storage-class", stringOperators, []string{"STANDARD"}, "* PutObject"},
		{"s3:ExistingObjectTag/color", stringOperators, []string{"red", "blue"}, "* GetObject GetObjectTagging"},
		{"s3:RequestObjectTag/color", stringOperators, []string{"red", "blue"}, "* PutObject PutObjectTagging"},
		{"s3:RequestObjectTagKeys", stringOperators, []string{"color", "size"}, "* PutObject PutObjectTagging"},
	}
)

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

// pickSome returns one to three elements, each with a prefix.
func pickSome(r *rand.Rand, prefix string, from []string) (some []string) {
	for range 1 + r.IntN(3) {
		some = append(some, prefix+pick(r, from))
	}
	return some
}

// randomPolicy returns a policy of one to four statements. It is a bucket policy if there are principals.
func randomPolicy(r *rand.Rand, resources []string, principals ...string) json.RawMessage {
	var statements []jsonObject
	for i := range 1 + r.IntN(4) {
		s := jsonObject{"Effect": "Allow"}
		if i > 0 && r.IntN(2) == 0 {
			s["Effect"] = "Deny"
		}
		if len(principals) > 0 {
			s["Principal"] = jsonObject{"AWS": pick(r, principals)}
		}
		element := "Resource"
		if len(principals) == 0 && r.IntN(5) == 0 { // MinIO cannot store a bucket policy without a Resource
			element = "NotResource"
		}
		s[element] = pickSome(r, "arn:aws:s3:::", resources)

		actions := policyActions
		if i == 0 && r.IntN(3) == 0 { // gives the later denials something to take away
			actions = []string{"*"}
		} else if r.IntN(3) == 0 {
			s["Condition"], actions = randomConditions(r)
		}
		s["Action"] = pickSome(r, "s3:", actions)
		statements = append(statements, s)
	}
	document, _ := json.Marshal(jsonObject{"Version": "2012-10-17", "Statement": statements}) // cannot fail
	return document
}

// randomConditions returns a Condition element with one or two operators, and the actions that it suits.
func randomConditions(r *rand.Rand) (element jsonObject, actions []string) {
	element = jsonObject{}
	for _, i := range r.Perm(len(policyConditions))[:1+r.IntN(2)] {
		c := policyConditions[i]
		operator, value := pick(r, c.operators), pick(r, c.values)
		if operator == "Null" {
			value = pick(r, []string{"true", "false"})
		}
		element[operator] = jsonObject{c.key: value}
		if c.actions != "" {
			return element, strings.Fields(c.actions)
		}
	}
	return element, policyActions
}

// accessSubject is a sender of requests.
type accessSubject struct {
	key           string // empty for an anonymous client
	user          string
	disabledGroup string
	policies      string // for failure messages
}

// Users with all permissions and with none.
var (
	fullSubject  = accessSubject{key: "full", user: "full"}
	emptySubject = accessSubject{key: "empty", user: "empty"}
)

const accessSecret = "the-secret-of-every-key"

// writeRandomIdentities writes a file for "mc admin cluster iam import" with accessUsers users. It distributes
// accessPolicies random policies over users, groups and service accounts, and returns the keys that they apply to.
func writeRandomIdentities(r *rand.Rand, path string) (subjects []accessSubject, err error) {
	users := jsonObject{}
	groups := jsonObject{}
	accounts := jsonObject{}
	policies := jsonObject{}
	userMappings, groupMappings := jsonObject{fullSubject.user: jsonObject{"policy": "readwrite"}}, jsonObject{}
	enabled := jsonObject{"secretKey": accessSecret, "status": "enabled"}
	users[fullSubject.user], users[emptySubject.user] = enabled, enabled

	drawn := 0
	drawPolicy := func(s *accessSubject, holder string) json.RawMessage {
		drawn++
		document := randomPolicy(r, identityResources)
		s.policies += fmt.Sprintf("\n  %s: %s", holder, document)
		return document
	}
	for i := 0; len(users) < accessUsers; i++ {
		name := fmt.Sprint("user", i)
		users[name] = enabled
		if drawn >= accessPolicies {
			continue
		}

		s := accessSubject{key: name, user: name}
		policies[name], userMappings[name] = drawPolicy(&s, "user"), jsonObject{"policy": name}
		if r.IntN(3) == 0 {
			group, status := "group-of-"+name, pick(r, []string{"enabled", "enabled", "enabled", "disabled"})
			groups[group] = jsonObject{"status": status, "members": []string{name}}
			if status == "disabled" {
				s.disabledGroup = group
			}
			policies[group], groupMappings[group] = drawPolicy(&s, status+" group"), jsonObject{"policy": group}
		}
		subjects = append(subjects, s)

		if r.IntN(3) == 0 {
			s.key = "key-of-" + name
			account := jsonObject{"parent": name, "accessKey": s.key, "secretKey": accessSecret, "status": "on"}
			if r.IntN(5) > 0 {
				account["sessionPolicy"] = drawPolicy(&s, "service account")
			}
			accounts[s.key] = account
			subjects = append(subjects, s)
		}
	}

	return subjects, writeIAMArchive(path, jsonObject{
		"users":          users,
		"groups":         groups,
		"svcaccts":       accounts,
		"policies":       policies,
		"user_mappings":  userMappings,
		"group_mappings": groupMappings,
	})
}

func writeIAMArchive(path string, files jsonObject) error {
	var raw bytes.Buffer
	archive := zip.NewWriter(&raw)
	for name, content := range files {
		f, err := archive.Create("iam-assets/" + name + ".json")
		if err != nil {
			return err
		}
		if err := json.NewEncoder(f).Encode(content); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return os.WriteFile(path, raw.Bytes(), 0o600)
}
