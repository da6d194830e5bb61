package s3

import (
	"slices"
	"strings"
	"testing"

	"granary/core/lib/golden"
)

func TestCompatibilityPage(t *testing.T) {
	golden.Check(t, "../../../docs/reference/s3-compatibility.md", compatibilityPage())
}

// checkAction checks that policies can say something about an operation.
func checkAction(t *testing.T, o *operation) {
	t.Helper()
	if o.at == atObject && !o.action.IsObjectAction() || o.action.GrantedBy() == 0 {
		t.Errorf("%s: the action %s is not one of core/s3/policy, or not of an object", o.name, o.action)
	}
}

func TestTablesAreComplete(t *testing.T) {
	for id := opNone + 1; id < opCount; id++ {
		o := &operations[id]
		if o.name == "" || o.run == nil || o.method == "" {
			t.Errorf("operation %d is not whole: %+v", id, o)
		}
		if id > opCreateBucket && !opsSetting.has(id) {
			checkAction(t, o)
		}
		if o.writes != opsWrite.has(id) {
			t.Errorf("%s: writes = %v, and the set says otherwise", o.name, o.writes)
		}
		if o.writes != (o.method != get && o.method != "HEAD") {
			t.Errorf("%s: writes = %v with method %s", o.name, o.writes, o.method)
		}
	}
	for _, table := range [][]supportRule{headerRules, paramRules} {
		for i, r := range table {
			switch {
			case r.ops == 0 || r.ops&^everyOp != 0:
				t.Errorf("%s: operations %b", r.name, r.ops)
			case (r.handling == fixed) != (len(r.values) > 0):
				t.Errorf("%s: %v with values %q", r.name, r.handling, r.values)
			case r.code != "" && errorCodeByName[r.code] == nil:
				t.Errorf("%s: no such code: %s", r.name, r.code)
			}
			earlier := func(b supportRule) bool { return b.name == r.name && b.ops|r.ops == b.ops }
			if slices.ContainsFunc(table[:i], earlier) {
				t.Errorf("%s: row %d never holds", r.name, i)
			}
		}
	}
	for _, s := range subresourceRoutes {
		if s.name == "" && (s.op == opNone || opsSetting.has(s.op)) {
			t.Errorf("selector %s: op %d, name %q", s.param, s.op, s.name)
		}
		hasMethod := operations[s.op].method == s.method || s.op == opDownloadZip && s.method == post
		if s.op != opNone && (operations[s.op].at != s.at || !hasMethod) {
			t.Errorf("selector %s contradicts the operation %s", s.param, operations[s.op].name)
		}
	}
	for _, k := range errorKinds {
		if errorCodeByName[k.code] == nil {
			t.Errorf("kind %v has the unknown code %s", k.kind, k.code)
		}
	}
	if !slices.IsSortedFunc(errorCodes, func(a, b s3ErrorCode) int { return strings.Compare(a.name, b.name) }) {
		t.Error("codes are not sorted")
	}
}
