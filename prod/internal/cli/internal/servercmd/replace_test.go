package servercmd

import "testing"

// A token that was cut off must not pass for one with another zone or node.
func TestReplacementToken(t *testing.T) {
	const token = "granary-join-x_y"
	want := Replacement{Node: "pn2zysnw", Zone: "eu/Saint-Étienne 2.b"}
	word := want.AppendTo(token)
	if plain, got, err := splitReplacement(word + "\n"); plain != token || got != want || err != nil {
		t.Errorf("%s: got %s, %+v, %v", word, plain, got, err)
	}
	for end := len(token) + 1; end < len(word); end++ {
		if _, got, err := splitReplacement(word[:end]); err == nil {
			t.Errorf("%s was accepted as %+v", word[:end], got)
		}
	}
}
