package cli

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// completeCmd lists the words that may come next on the command line. The completions of the shells, in
// prod/package, run it for each key press.
type completeCmd struct {
	Words []string `arg:"" optional:"" help:"Arguments typed so far. The last one is completed."`
}

// Run prints a word in each line, a tab, and what it means.
func (c completeCmd) Run(a *app) error {
	for _, v := range nextWords(new(grammar).parser(a.World).Model.Node, c.Words) {
		a.printf("%s\t%s\n", v[0], v[1])
	}
	return nil
}

// nextWords returns what may stand in place of the last of the words, which may be empty, each with its help.
// It returns nothing where a name or a file belongs.
func nextWords(at *kong.Node, words []string) (list [][2]string) {
	if len(words) == 0 {
		return nil
	}
	var value *kong.Value // that the next word gives to a flag
	arguments := 0
	done, last := words[:len(words)-1], words[len(words)-1]
	for _, w := range done {
		next := slices.IndexFunc(at.Children, func(n *kong.Node) bool { return n.Name == w })
		switch {
		case value != nil:
			value = nil
		case strings.HasPrefix(w, "-"):
			value = valueOf(at, w)
		case next >= 0:
			at = at.Children[next]
		default:
			arguments++
		}
	}
	add := func(word, help string) {
		if strings.HasPrefix(word, last) {
			list = append(list, [2]string{word, help})
		}
	}
	if value == nil && strings.HasPrefix(last, "-") {
		for _, f := range slices.Concat(at.AllFlags(true)...) {
			add("--"+f.Name, f.Help)
		}
		return list
	}
	if value == nil && arguments < len(at.Positional) {
		value = at.Positional[arguments]
	}
	if value != nil && value.Enum != "" {
		for _, word := range value.EnumSlice() {
			add(word, "")
		}
	}
	for _, n := range at.Children {
		if value == nil && arguments == 0 && !n.Hidden {
			add(n.Name, n.Help)
		}
	}
	return list
}

// valueOf returns the value of a flag whose value is the next word, nil for any other word.
func valueOf(at *kong.Node, word string) *kong.Value {
	for _, f := range slices.Concat(at.AllFlags(false)...) {
		if (word == "--"+f.Name || word == "-"+string(f.Short)) && !f.IsBool() {
			return f.Value
		}
	}
	return nil
}
