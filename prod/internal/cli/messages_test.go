package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"granary/sim/testtier"
)

var (
	// mentionedCommand matches the program's name and the rest of the clause, together with what introduces it.
	mentionedCommand = regexp.MustCompile("(?m)(\\b(?:[Rr]un|[Ss]ee|with):? `?|`|^  +|^|[ (\"'])(?:sudo )?granary " +
		"((?:[^`,;:().\"'\n]|[,:.][^ \n`\"])+)")
	// notCommands matches the texts of file formats, signatures and usage lines that resemble commands.
	notCommands = regexp.MustCompile(`\x00|^granary (share|mail) [a-z ]*(1|pair)\n?$|<command>|granary --version|` +
		`--profile granary`)
	// quotedScriptText matches the strings of the console's scripts.
	quotedScriptText = regexp.MustCompile("\"[^\"\n]*\"|`[^`\n]*`")
	scriptVariable   = regexp.MustCompile(`\$\{[^}]*\}`)
)

// collectMessages returns the texts of the product that mention the program, by their position. Each variable part of a
// text has become an underscore.
func collectMessages(t *testing.T) map[string]string {
	messages := map[string]string{}
	files := token.NewFileSet()
	visit := func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isGo := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		isScript := strings.HasSuffix(path, ".js") && strings.Contains(path, "/console/static/")
		if !isGo && !isScript {
			return nil
		}
		source, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(source), "granary ") {
			return err
		}
		if isScript {
			for _, quoted := range quotedScriptText.FindAllString(string(source), -1) {
				text := scriptVariable.ReplaceAllString(quoted[1:len(quoted)-1], "_")
				messages[path+": "+quoted] = variablePart.ReplaceAllString(text, "_")
			}
			return nil
		}

		file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			sum, isBinary := n.(*ast.BinaryExpr)
			if _, isLiteral := n.(*ast.BasicLit); isLiteral || (isBinary && sum.Op == token.ADD) {
				messages[files.Position(n.Pos()).String()] = textOf(n)
				return false
			}
			return true
		})
		return nil
	}
	for _, root := range []string{"../../../core", ".."} {
		if err := filepath.WalkDir(root, visit); err != nil {
			t.Fatal(err)
		}
	}
	return messages
}

// cutCommand returns the arguments of the command with which words begin. In a sentence, the command ends before the
// first word that is neither a subcommand, a flag, a variable part nor a required argument. Variable parts get a value
// of the right type. It returns nil if the name of the command is itself variable.
func cutCommand(words []string, isInSentence, mustBeComplete bool) (args []string) {
	node := commandTree()
	for len(words) > 0 && findSubcommand(node, strings.TrimRight(words[0], "_")) != nil {
		node = findSubcommand(node, strings.TrimRight(words[0], "_")) // a variable may add flags without a space
		args, words = append(args, node.Name), words[1:]
	}
	if !node.Leaf() && len(words) > 0 && !strings.HasPrefix(words[0], "-") {
		if words[0] == "_" {
			return nil
		}
		return append(args, words[0])
	}

	positional := node.Positional
	for len(words) > 0 {
		word := words[0]
		words = words[1:]
		if strings.HasPrefix(word, "--") {
			word = strings.TrimRight(word, "_")
			args = append(args, word)
			flags := slices.Concat(node.AllFlags(false)...)
			i := slices.IndexFunc(flags, func(f *kong.Flag) bool { return "--"+f.Name == word && !f.IsBool() })
			if i >= 0 && len(words) > 0 && (mustBeComplete || strings.Contains(words[0], "_")) {
				args, words = append(args, fillVariable(words[0], flags[i].Value)), words[1:]
			} else if i >= 0 && !mustBeComplete {
				args = append(args, fillVariable("_", flags[i].Value))
			}
			continue
		}

		isRequired := mustBeComplete && len(positional) > 0 && positional[0].Required
		switch {
		case len(positional) > 0 && (strings.Contains(word, "_") || isRequired || !isInSentence):
			args = append(args, fillVariable(word, positional[0]))
			if !positional[0].IsCumulative() {
				positional = positional[1:]
			}
		case isInSentence:
			return args
		case strings.Trim(word, "_") != "": // otherwise it stands for further flags
			args = append(args, word)
		}
	}
	return args
}

// fillVariable returns word, or a valid value for the flag or argument if word has a variable part.
func fillVariable(word string, v *kong.Value) string {
	switch kind := v.Target.Type().String(); {
	case !strings.Contains(word, "_"):
		return word
	case v.Enum != "":
		return v.EnumSlice()[0]
	case strings.HasSuffix(kind, "Size"):
		return "1G"
	case !strings.Contains(kind, "int") && !strings.Contains(kind, "string"): // a duration, an expiry or days
		return "1d"
	}
	return "1"
}

// mayBeAdvisedWithYes lists the commands that ask for confirmation although they cannot lose data.
var mayBeAdvisedWithYes = []string{"gc"}

// TestCommandsInMessages parses every granary command in the errors, warnings, logs and output of the program and in
// its console. One that the reader is told to run, or that is quoted with arguments, must have all that it needs, but
// not the confirmation of a step that can lose data.
func TestCommandsInMessages(t *testing.T) {
	testtier.SkipSlow(t)
	results := map[string]error{}
	for position, text := range collectMessages(t) {
		for _, m := range mentionedCommand.FindAllStringSubmatch(text, -1) {
			opening, words := m[1], strings.Fields(m[2])
			if len(words) == 0 || notCommands.MatchString(text) {
				continue
			}
			isIndented, isQuoted := strings.HasPrefix(opening, "  "), strings.HasSuffix(opening, "`")
			isInstruction := isIndented || strings.HasPrefix(strings.ToLower(opening), "run")
			isIntroduced := len(opening) > 1 || isQuoted
			if !isIntroduced && findSubcommand(commandTree(), words[0]) == nil {
				continue // the sentence is about granary itself
			}

			// A quoted command without any argument merely names it.
			hasArguments := strings.ContainsAny(m[2], "_") || strings.Contains(m[2], "--")
			isSetOff, mustBeComplete := isIndented || isQuoted, isInstruction || (isQuoted && hasArguments)
			args := cutCommand(words, !isSetOff, mustBeComplete)
			if args == nil || slices.Contains(args, "--help") {
				continue
			}

			command := strings.Join(args, " ")
			if slices.Contains(args, "--yes") && !slices.Contains(mayBeAdvisedWithYes, args[0]) {
				t.Errorf("%s: %q would skip the warning of that command", position, m[0])
			}
			if _, isParsed := results[command]; !isParsed {
				parser := new(commandGrammar).newParser(Invocation{Out: io.Discard, Err: io.Discard})
				_, results[command] = parser.Parse(args)
			}
			if err := results[command]; err != nil && (mustBeComplete || !incomplete.MatchString(err.Error())) {
				t.Errorf("%s: %q: %v", position, m[0], err)
			}
		}
	}
	if len(results) < 100 {
		t.Errorf("found only %d commands", len(results))
	}
}
