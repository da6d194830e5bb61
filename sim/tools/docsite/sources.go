package main

import (
	"bytes"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// codeOrLink matches a code block, a code span, or a link. For a link, its first group is the text before the
// target, and its second is the target. Code is matched only so that links in it are not.
var codeOrLink = regexp.MustCompile("(?ms)^ *```.*?^ *```|`[^`\n]*`|" +
	`(\]\(|<(?:a|img) [^>]*?(?:href|src)=")([^)"\s]+)`)

// builder collects the sources of the book.
type builder struct {
	repo    repository
	sources map[string][]byte // by path in the book
	titles  map[string]string // of the Markdown pages, by path in the repository
	faults  []error
}

// buildSources returns the sources of the book by their paths: the navigation, and everything that links lead to from
// the index. The error lists all links without a target, and all faults of the navigation.
func buildSources(repo repository) (map[string][]byte, error) {
	index, err := fs.ReadFile(repo, indexPage)
	if err != nil {
		return nil, err
	}
	b := &builder{repo: repo, sources: map[string][]byte{}, titles: map[string]string{}}
	b.addFile(indexPage)

	introduction, sections := parseIndex(string(index))
	b.faults = append(b.faults, checkNavigation(sections, repo.files))
	sections = append(sections, listUnindexedPages(sections, b.titles))

	// Each section gets a page of its own, so the front page only links to them.
	frontPage := b.rewriteLinks(introduction, indexPage, sitePathOf(indexPage)) + "\n## All topics\n\n"
	for _, s := range sections {
		b.sources[s.sitePath()] = []byte(b.rewriteLinks("# "+s.title+"\n"+s.text, indexPage, s.sitePath()))
		frontPage += fmt.Sprintf("* [%s](%s)\n", s.title, s.sitePath())
	}
	b.sources[sitePathOf(indexPage)] = []byte(frontPage)
	b.sources["SUMMARY.md"] = []byte(formatSummary(sections))
	return b.sources, errors.Join(b.faults...)
}

// sitePathOf returns the path in the book for a file of the repository. The contents of docs are at the top, and all
// else is under "repository". Files that a browser would download get a page that shows them.
func sitePathOf(file string) string {
	name, isInDocs := strings.CutPrefix(file, "docs/")
	if !isInDocs {
		name = "repository/" + file
	}
	// Jekyll, upload actions and many web servers drop names that begin with a dot, such as .ci.
	name = strings.ReplaceAll(name, "/.", "/dot-")

	switch {
	case path.Base(name) == "README.md":
		return path.Join(path.Dir(name), "index.md")
	case path.Ext(name) == ".md", isImage(name):
		return name
	}
	// mdBook cuts a link off at ".md", even in the middle of a name.
	return strings.ReplaceAll(name, ".md", "-md") + ".html"
}

func isImage(name string) bool {
	return slices.Contains([]string{".svg", ".png", ".jpg"}, path.Ext(name))
}

// addTarget adds a file or a directory to the book, and returns its path there, or "" if the repository lacks it.
func (b *builder) addTarget(target string) string {
	if slices.Contains(b.repo.files, target) {
		return b.addFile(target)
	}
	if readme := path.Join(target, "README.md"); slices.Contains(b.repo.files, readme) {
		return b.addFile(readme)
	}
	return b.addDirectory(target)
}

// addFile adds a file, and the targets of its links, unless the book has it already. It returns its path in the book.
func (b *builder) addFile(file string) string {
	sitePath := sitePathOf(file)
	if _, isAdded := b.sources[sitePath]; isAdded {
		return sitePath
	}
	content, err := fs.ReadFile(b.repo, file)
	b.faults = append(b.faults, err)
	b.sources[sitePath] = content // before the links are followed, which may lead back here

	switch {
	case path.Ext(file) == ".md":
		b.titles[file] = file
		if title := pageTitle.FindSubmatch(content); title != nil {
			b.titles[file] = string(title[1])
		}
		b.sources[sitePath] = []byte(b.rewriteLinks(string(content), file, sitePath))
	case !isImage(file):
		b.addView(sitePath, view{Name: file, Text: string(content)})
	}
	return sitePath
}

// addDirectory adds a list of the files in a directory, and those files. Subdirectories are only named, or a few links
// would publish the whole repository. It returns the list's path in the book, or "" if there is no such directory.
func (b *builder) addDirectory(dir string) string {
	sitePath := sitePathOf(dir + "/index")
	if _, isAdded := b.sources[sitePath]; isAdded {
		return sitePath
	}
	list := view{Name: dir + "/"}
	for _, file := range b.repo.files {
		name, isInside := strings.CutPrefix(file, dir+"/")
		subdirectory, _, isDeeper := strings.Cut(name, "/")
		switch {
		case !isInside:
		case !isDeeper:
			href := relativePath(sitePath, b.addFile(file))
			if page, isMarkdown := strings.CutSuffix(href, ".md"); isMarkdown {
				href = page + ".html"
			}
			list.Entries = append(list.Entries, viewEntry{Name: name, Href: href})
		case !slices.Contains(list.Entries, viewEntry{Name: subdirectory + "/"}):
			list.Entries = append(list.Entries, viewEntry{Name: subdirectory + "/"})
		}
	}
	if len(list.Entries) == 0 {
		return ""
	}
	b.addView(sitePath, list)
	return sitePath
}

// rewriteLinks adds the targets of all relative links in the text of a page, and returns the text with their paths
// in the book. The page is at file in the repository, and at sitePath in the book.
func (b *builder) rewriteLinks(text, file, sitePath string) string {
	return codeOrLink.ReplaceAllStringFunc(text, func(match string) string {
		groups := codeOrLink.FindStringSubmatch(match)
		prefix, link := groups[1], groups[2]
		target, _, _ := strings.Cut(link, "#")
		if target == "" || strings.Contains(target, ":") { // code, an anchor in this page, or another site
			return match
		}
		added := b.addTarget(path.Join(path.Dir(file), target))
		if added == "" {
			b.faults = append(b.faults, fmt.Errorf("%s links to %s, which git does not track", file, target))
			return match
		}
		return prefix + relativePath(sitePath, added) + strings.TrimPrefix(link, target)
	})
}

// relativePath returns the link from one path in the book to another.
func relativePath(from, to string) string {
	link, _ := filepath.Rel(path.Dir(from), to) // cannot fail, because both are below the same directory
	return filepath.ToSlash(link)
}

// view is a page that shows a source file, or lists a directory. It is plain HTML, because as a chapter of the book it
// would have to be in the navigation.
type view struct {
	Name    string
	Home    string // link to the front page
	Text    string
	Entries []viewEntry
}

type viewEntry struct {
	Name string
	Href string // empty for a subdirectory
}

var viewTemplate = template.Must(template.New("view").Parse(`<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
<title>{{.Name}} - granary</title>
<style>
  body { font-family: sans-serif; line-height: 1.5; margin: 1rem; overflow-wrap: anywhere }
  h1 { font-size: 1.25rem }
  pre { overflow-x: auto; tab-size: 4 }
</style>
<a href="{{.Home}}">granary documentation</a>
<h1>{{.Name}}</h1>
{{with .Entries}}<ul>
{{range .}}<li>{{if .Href}}<a href="{{.Href}}">{{.Name}}</a>{{else}}{{.Name}}{{end}}</li>
{{end}}</ul>{{else}}<pre>{{.Text}}</pre>{{end}}
</html>
`))

func (b *builder) addView(sitePath string, v view) {
	v.Home = relativePath(sitePath, "index.html")
	var page bytes.Buffer
	b.faults = append(b.faults, viewTemplate.Execute(&page, v))
	b.sources[sitePath] = page.Bytes()
}
