package backupcmd

import "strings"

// parseEnvironmentFile returns the variables that systemd would read from a file. Libraries for .env files follow a
// shell instead, and would change a passphrase that contains $, # or a quote.
//
// Source: systemd.exec(5), "EnvironmentFile=".
func parseEnvironmentFile(text string) map[string]string {
	variables := map[string]string{}
	for text != "" {
		line, rest, _ := strings.Cut(text, "\n")
		left, _, isAssignment := strings.Cut(line, "=")
		name := strings.TrimSpace(left)
		isComment := strings.HasPrefix(name, "#") || strings.HasPrefix(name, ";")
		if isAssignment && !isComment {
			variables[name], rest = cutValue(text[len(left)+1:])
		}
		text = rest
	}
	return variables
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
