package lint

import "testing"

// TestIfHeaders checks the if statements of the tree.
func TestIfHeaders(t *testing.T) {
	for _, fault := range CheckIfHeaders(filesOf(t)) {
		t.Error(fault)
	}
}

func TestIfHeadersReportsHiddenSteps(t *testing.T) {
	for _, c := range []struct {
		header   string
		reported bool
	}{
		{"x > 0", false},
		{"err := f(); err != nil", false},
		{"v, ok := m[k]; ok", false},
		{"s.v, err = f(); errors.Is(err, io.EOF)", false},
		{"describe(&f); f.Capacity == 0", true},
		{"n++; n > 3", true},
		{"size += n; size > 3", true},
		{"v := f(); other", true},
		{"v = f(); v > 3", true},
		{"s.v, s.err = f(); s.err != nil", true},
		{"err = f(); other", true},
	} {
		f := ParseFile("core/p/p.go", "package p\nfunc g() {\nif "+c.header+" {\n}\n}\n")
		if f.Err != nil {
			t.Fatal(f.Err)
		}
		if problems := CheckIfHeaders([]*File{f}); (len(problems) > 0) != c.reported {
			t.Errorf("if %s: got %q, want reported = %v", c.header, problems, c.reported)
		}
	}
}

// TestMixedConditions checks the conditions of the tree.
func TestMixedConditions(t *testing.T) {
	for _, fault := range CheckMixedConditions(filesOf(t)) {
		t.Error(fault)
	}
}

func TestMixedConditionsNeedParentheses(t *testing.T) {
	for condition, wantProblems := range map[string]int{
		"a || b || c":           0,
		"a && b && c":           0,
		"a || (b && c)":         0,
		"(a || b) && c":         0,
		"a || f(b && c)":        0,
		"a || b && c":           1,
		"a && b || c":           1,
		"a && (b || c && d)":    1,
		"a && b || c || d && e": 2,
	} {
		f := ParseFile("bench/p/p_test.go", "package p\nvar x = "+condition+"\n")
		if f.Err != nil {
			t.Fatal(f.Err)
		}
		if problems := CheckMixedConditions([]*File{f}); len(problems) != wantProblems {
			t.Errorf("%s: got %q, want %d problems", condition, problems, wantProblems)
		}
	}
}
