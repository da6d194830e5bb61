package backupcmd

import (
	"strings"

	"granary/prod/internal/cli/internal/app"
)

// assignment is a variable in a file of systemd.
type assignment struct {
	value      string
	start, end int      // the offsets of its lines
	values     []string // of all assignments to the variable, the last one first
}

// parseAssignments returns the variables that systemd would read from a file. Libraries for .env files follow a
// shell instead, and would change a passphrase that contains $, # or a quote. Like systemd, it decodes nothing.
//
// Source: systemd.exec(5), "EnvironmentFile=".
func parseAssignments(file string) map[string]assignment {
	variables := map[string]assignment{}
	for text := file; text != ""; {
		line, rest, _ := strings.Cut(text, "\n")
		left, _, isAssignment := strings.Cut(line, "=")
		if isAssignment && !isComment(line) {
			var value string
			value, rest = cutValue(text[len(left)+1:])
			name := strings.TrimSpace(left)
			values := append([]string{value}, variables[name].values...)
			variables[name] = assignment{value, len(file) - len(text), len(file) - len(rest), values}
		}
		text = rest
	}
	return variables
}

// parseEnvironmentFile returns the values of parseAssignments.
func parseEnvironmentFile(file string) map[string]string {
	values := map[string]string{}
	for name, a := range parseAssignments(file) {
		values[name] = a.value
	}
	return values
}

func isComment(line string) bool { return strings.IndexAny(strings.TrimSpace(line), "#;") == 0 }

// findSyntaxFlaw describes how systemd reads another value than the author of file may have meant, or returns "".
func (a assignment) findSyntaxFlaw(file string) string {
	_, written, _ := strings.Cut(file[a.start:a.end], "=")
	written = strings.TrimSpace(written)
	rest := file[a.end:]
	if file[a.end-1] == '\r' {
		rest = strings.TrimPrefix(rest, "\n")
	}
	next, _, _ := strings.Cut(rest, "\n")
	isQuoted := written == "'"+a.value+"'" || written == `"`+a.value+`"`
	switch {
	case isQuoted:
		return ""
	case strings.Contains(written, " #") || strings.Contains(written, "\t#"):
		return "includes the comment on its line (a # that belongs to it needs quotes around the whole)"
	case written != a.value && strings.Contains(written, `\`) && written[0] != '\'':
		return "loses a backslash (it needs single quotes around it)"
	case written != a.value:
		return "loses a quote or an apostrophe (it needs no quotes around it, or those of the other kind)"
	case strings.TrimSpace(next) != "" && !isComment(next) && !strings.Contains(next, "="):
		return "is followed by another line, which is not part of it"
	}
	return ""
}

// replacePassphrase returns file with another passphrase, in a form without a flaw. It keeps the present one in
// app.FormerPassphraseEnv, and returns false if there is no such form.
func replacePassphrase(file, word string) (string, bool) {
	old := parseAssignments(file)[app.PassphraseEnv]
	former := app.FormerPassphraseEnv + `="` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(old.value) + "\"\n"
	if old.value == word {
		former = ""
	}
	for _, quote := range []string{"", "'", `"`} {
		edited := file[:old.start] + former + app.PassphraseEnv + "=" + quote + word + quote + "\n" + file[old.end:]
		if a := parseAssignments(edited)[app.PassphraseEnv]; a.value == word && a.findSyntaxFlaw(edited) == "" {
			return edited, true
		}
	}
	return "", false
}

// cutValue parses any number of quoted strings, which may span lines, followed by unquoted text.
func cutValue(text string) (value, rest string) {
	for {
		var part string
		text = strings.TrimLeft(text, " \t")
		switch {
		case strings.HasPrefix(text, "'"):
			part, text, _ = strings.Cut(text[1:], "'")
		case strings.HasPrefix(text, `"`):
			part, text = cutDoubleQuoted(text[1:])
		default:
			part, text = cutUnquoted(text)
			return value + part, text
		}
		value += part
	}
}

// cutDoubleQuoted parses the text after an opening double quote.
func cutDoubleQuoted(text string) (value, rest string) {
	var out []byte
	for i := 0; i < len(text); i++ {
		if text[i] == '"' {
			return string(out), text[i+1:]
		}
		isEscape := text[i] == '\\' && i+1 < len(text) && strings.IndexByte("\"\\`$\n", text[i+1]) >= 0
		if isEscape {
			i++
		}
		if !isEscape || text[i] != '\n' {
			out = append(out, text[i])
		}
	}
	return string(out), ""
}

// cutUnquoted parses the rest of a line, in which quotes are ordinary characters and a backslash escapes any character.
func cutUnquoted(text string) (value, rest string) {
	var out []byte
	length := 0 // without trailing whitespace
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '\n', '\r':
			return string(out[:length]), text[i+1:]
		case ' ', '\t':
			out = append(out, text[i])
			continue
		case '\\':
			i++
			if i < len(text) && text[i] != '\n' {
				out = append(out, text[i])
			}
		default:
			out = append(out, text[i])
		}
		length = len(out)
	}
	return string(out[:length]), ""
}
