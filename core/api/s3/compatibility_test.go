package s3_test

import (
	"slices"
	"testing"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/golden"
)

func TestCompatibilityPage(t *testing.T) {
	golden.Check(t, "../../../docs/reference/s3-compatibility.md", compatibilityPage())
}

func TestOperationTable(t *testing.T) {
	for _, o := range operation.Implemented() {
		if o.Name == "" || operation.Find(o.Method, o.Level, o.Param, o.CopySource) != o {
			t.Errorf("%+v has no name, or another row has the same request", o)
		}
		if o == operation.ListBuckets || o == operation.CreateBucket {
			continue
		}
		if (o.Level == operation.AtObject && !o.Action.IsObjectAction()) || o.Action.GrantedBy() == 0 {
			t.Errorf("%s: the action %s is not one of core/s3/policy, or not of an object", o.Name, o.Action)
		}
	}
	for _, o := range operation.NotImplemented {
		if found := operation.Find(o.Method, o.Level, o.Param, false); found.IsImplemented() {
			t.Errorf("%s is implemented: remove it from NotImplemented", found.Name)
		}
	}
}

func TestRuleTables(t *testing.T) {
	for _, table := range [][]operation.Rule{operation.HeaderRules, operation.ParamRules} {
		for i, r := range table {
			switch {
			case !slices.ContainsFunc(operation.Implemented(), r.Ops):
				t.Errorf("%s applies to no operation", r.Name)
			case (r.Handling == operation.Fixed) != (len(r.Values) > 0):
				t.Errorf("%s: %v with values %q", r.Name, r.Handling, r.Values)
			case r.Code != "" && s3err.CodeByName[r.Code] == nil:
				t.Errorf("%s: no such code: %s", r.Name, r.Code)
			}
			hides := func(earlier operation.Rule) bool { return earlier.Name == r.Name && isSubset(r.Ops, earlier.Ops) }
			if slices.ContainsFunc(table[:i], hides) {
				t.Errorf("%s: row %d never holds", r.Name, i)
			}
		}
	}
}

func isSubset(s, of operation.Set) bool {
	return !slices.ContainsFunc(operation.Implemented(), func(o *operation.Operation) bool { return s(o) && !of(o) })
}
