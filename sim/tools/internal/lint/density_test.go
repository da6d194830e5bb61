package lint

import "testing"

// TestLiteralLayout checks the composite literals of the tree.
func TestLiteralLayout(t *testing.T) {
	for _, fault := range CheckLiteralLayout(filesOf(t)) {
		t.Error(fault)
	}
}

func TestLiteralLayoutReportsPackedFields(t *testing.T) {
	for _, c := range []struct {
		literal      string
		wantProblems int
	}{
		{"T{A: 1, B: 2, C: 3}", 0},
		{"T{\nA: 1,\nB: 2,\n}", 0},
		{"T{A: func() {\n}}", 0},
		{"[]int{1, 2,\n3}", 0},
		{"[]T{\n{A: 1, B: 2},\n{A: 3, B: 4},\n}", 0},
		{"[]T{{\nA: 1,\nB: 2,\n}, {\nA: 3,\nB: 4,\n}}", 0},
		{"T{\nA: 1, B: 2,\n}", 1},
		{"T{A: 1,\nB: 2,\n}", 1},
		{"T{\nA: 1,\nB: 2}", 1},
		{"T{A: 1, B: func() {\n}}", 1},
		{"T{\nA: func() {\n}, B: 2,\n}", 1},
		{"map[int]int{\n1: 1, 2: 2,\n}", 1},
		{"[]T{\n{A: 1,\nB: 2},\n{A: 3,\nB: 4},\n}", 2},
	} {
		if problems := CheckLiteralLayout(parseStatement(t, "_ = "+c.literal)); len(problems) != c.wantProblems {
			t.Errorf("%q: got %q, want %d problems", c.literal, problems, c.wantProblems)
		}
	}
}

// TestAssignments checks the assignments and declarations of the tree.
func TestAssignments(t *testing.T) {
	for _, fault := range CheckAssignments(filesOf(t)) {
		t.Error(fault)
	}
}

func TestAssignmentsReportsThreeValues(t *testing.T) {
	for _, c := range []struct {
		statement    string
		wantProblems int
	}{
		{"a, b = 1, 2", 0},
		{"var a, b = 1, 2", 0},
		{"a, b, c := f()", 0},
		{"var a, b, c int", 0},
		{"a, s.b, c[0] = s.b, c[0], a", 0},
		{"a, b, c = 1, 2, 3", 1},
		{"a, b, c = b, a, 3", 1},
		{"a, b, c := b, c, a", 1},
		{"var a, b, c = 1, 2, 3", 1},
		{"const a, b, c = 1, 2, 3", 1},
		{"if a, b, c := 1, 2, 3; a < b {\n}", 1},
	} {
		if problems := CheckAssignments(parseStatement(t, c.statement)); len(problems) != c.wantProblems {
			t.Errorf("%q: got %q, want %d problems", c.statement, problems, c.wantProblems)
		}
	}
}

// parseStatement returns a test file whose only function consists of the statement.
func parseStatement(t *testing.T, statement string) []*File {
	t.Helper()
	f := ParseFile("bench/p/p_test.go", "package p\nfunc g() {\n"+statement+"\n}\n")
	if f.Err != nil {
		t.Fatal(f.Err)
	}
	return []*File{f}
}
