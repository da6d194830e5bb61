package policy

import (
	"errors"
	"strings"
	"testing"
)

func TestEveryConditionKeyHasActions(t *testing.T) {
	keys := conditionKeys
	for _, k := range tagKeys {
		keys = append(keys[:len(keys):len(keys)], *findConditionKey(k.name + "a"))
	}
	for _, k := range keys {
		if len(k.actions) == 0 {
			t.Errorf("%s has no actions", k.name)
		}
		for _, a := range k.actions {
			if actionByName[a].name != a {
				t.Errorf("%s lists the unknown action %s", k.name, a)
			}
		}
	}
}

func TestCheckConditionKeys(t *testing.T) {
	for _, tt := range []struct {
		elements, key string
		refused       bool
	}{
		{elements: `"Action":"s3:GetObject"`, key: "s3:RequestObjectTag/a", refused: true},
		{elements: `"Action":"s3:GetObject"`, key: "s3:ExistingObjectTag/a"},
		{elements: `"Action":"s3:GetObject"`, key: "s3:x-amz-server-side-encryption", refused: true},
		{elements: `"Action":"s3:GetObject"`, key: "s3:x-amz-server-side-encryption-customer-algorithm"},
		{elements: `"Action":["s3:GetObject","s3:PutObject"]`, key: "s3:RequestObjectTag/a"},
		{elements: `"Action":"s3:Get*"`, key: "s3:x-amz-acl", refused: true},
		{elements: `"Action":"s3:PutBucketAcl"`, key: "s3:x-amz-acl"},
		{elements: `"NotAction":"s3:ListBucket*"`, key: "s3:prefix", refused: true},
		{elements: `"NotAction":"s3:GetObject"`, key: "s3:prefix"},
		{elements: `"Action":"s3:ListBucket"`, key: "s3:ExistingObjectTag/a", refused: true},
		{elements: `"Action":"s3:ListObjectAnnotations"`, key: "s3:ExistingObjectTag/a"},
		{elements: `"Action":"s3:DeleteObject"`, key: "s3:if-match"},
		{elements: `"Action":"s3:DeleteObject"`, key: "s3:if-none-match", refused: true},
		{elements: `"Action":"s3:DeleteObjectVersion"`, key: "s3:object-lock-mode", refused: true},
		{elements: `"Action":"s3:*","Resource":"arn:aws:s3:::b/*"`, key: "s3:prefix", refused: true},
		{elements: `"Action":"s3:*","Resource":"arn:aws:s3:::b"`, key: "s3:prefix"},
		{elements: `"Action":"k2v:Write"`, key: "s3:authType", refused: true},
		{elements: `"Action":"k2v:Write"`, key: "aws:UserAgent"},
		{elements: `"Action":"sts:AssumeRole"`, key: "s3:authType"},
		{elements: `"Action":"s3:ListAccessPoints"`, key: "s3:prefix"}, // it matches no request anyway
	} {
		for _, effect := range []string{"Allow", "Deny"} {
			elements := tt.elements
			if !strings.Contains(elements, "Resource") {
				elements += `,"Resource":"*"`
			}
			p, err := ParseIdentity(`{"Statement":{"Effect":"` + effect + `",` + elements +
				`,"Condition":{"StringEquals":{"` + tt.key + `":"x"}}}}`)
			if err != nil {
				t.Errorf("%s with %s: a stored policy would no longer load: %v", elements, tt.key, err)
				continue
			}
			err = p.CheckConditionKeys(nil)
			if errors.Is(err, ErrMalformed) != tt.refused || (p.DescribeMisplacedKey() != "") != tt.refused {
				t.Errorf("%s of %s with %s: %v, want refused = %v", effect, elements, tt.key, err, tt.refused)
			}
		}
	}
}

// A stored statement does not keep anybody from changing the rest of its policy.
func TestCheckConditionKeysAcceptsStoredStatements(t *testing.T) {
	const tag, referer = `"StringEquals":{"s3:RequestObjectTag/a":"b"}`, `"StringLike":{"aws:Referer":"*"}`
	parse := func(conditions string) *Policy {
		return ParseOrDenyAll("b", with(`"Effect":"Deny","Action":"s3:GetObject","Condition":{`+conditions+`}`))
	}
	stored := parse(tag + "," + referer)
	extended, err := parse(referer+","+tag).WithStatements("b", FolderStatement("b", "", "", AccessRead))
	if err != nil {
		t.Fatal(err)
	}
	if err := extended.CheckConditionKeys(stored); err != nil {
		t.Error(err)
	}
	for _, conditions := range []string{tag, strings.Replace(tag, `"b"`, `"c"`, 1) + "," + referer} {
		if err := parse(conditions).CheckConditionKeys(stored); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", conditions, err)
		}
	}
}
