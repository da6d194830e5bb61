package main

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// docDir holds the installed documentation. Below it, files have the same paths as in the source tree, because messages
// and links name them by those.
const docDir = "usr/share/doc/granary/"

// codeOrLink matches a code block, a code span or a link. For a link, its groups are the text and the target without
// its anchor. Code is matched only so that links in it are not.
var codeOrLink = regexp.MustCompile("(?ms)^ *```.*?^ *```|`[^`\n]*`|" +
	"!?\\[((?:[^][`]|`[^`]*`)*)\\]" + `\(([^)#\s]*)[^)\s]*\)`)

// listDocumentation returns the files of the documentation in a source tree.
func listDocumentation(tree fs.FS) (list []archiveFile, err error) {
	names := []string{"CHANGELOG.md", "SECURITY.md"}
	err = fs.WalkDir(tree, "docs", func(name string, _ fs.DirEntry, err error) error {
		if slices.Contains([]string{".md", ".svg", ".png", ".py"}, path.Ext(name)) {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		body, err := fs.ReadFile(tree, name)
		if err != nil {
			return nil, err
		}
		if path.Ext(name) == ".md" {
			body = []byte(unlinkAbsentFiles(string(body), path.Dir(name), names))
		}
		list = append(list, archiveFile{docDir + name, 0o644, body})
	}
	return list, nil
}

// unlinkAbsentFiles replaces each link to a file that is not installed with its text, and the file's path in the source
// tree. dir is the directory of the page.
func unlinkAbsentFiles(page, dir string, installed []string) string {
	return codeOrLink.ReplaceAllStringFunc(page, func(match string) string {
		groups := codeOrLink.FindStringSubmatch(match)
		text, target := groups[1], groups[2]
		file := path.Join(dir, target)
		if target == "" || strings.Contains(target, ":") || slices.Contains(installed, file) {
			return match
		}
		return fmt.Sprintf("%s (`%s` in the source tree)", text, file)
	})
}
