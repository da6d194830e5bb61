package zipstream

import (
	"path"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// Lengths in bytes.
const (
	segmentMax   = 255 // the longest file name on common file systems
	extensionMax = 16  // the longest extension that is kept when a name is shortened or numbered
	numberMax    = 12  // the space for a suffix such as " (2)"
)

// Namer maps arbitrary paths to entry names that stay below the folder in which an archive is extracted, and
// that remain distinct on Windows, macOS and Linux. The zero value is ready for use.
//
// Paths must arrive in ascending order. The contents of a folder are then adjacent, so a Namer remembers only
// the folders above the latest path, and its memory does not depend on how deeply the others were nested.
type Namer struct {
	open []folder // the root, followed by the folders of the latest path
}

// folder records the names in one folder. The keys of its maps come from foldName.
type folder struct {
	original, name string
	taken          map[string]bool
	numbered       map[string]int // the suffixes used for each name, so that n collisions do not cost n² steps
}

// NameEntry returns the entry name for a slash-separated path with content of the given size. A path that ends
// with a slash is a folder, unless it has content. The path of an empty entry must not be empty.
func (n *Namer) NameEntry(original string, size int64) string {
	if n.open == nil {
		n.open = []folder{{}}
	}
	var name strings.Builder
	segments := strings.Split(original, "/")
	depth := len(segments) - 1
	for i, segment := range segments[:depth] {
		if i+1 == len(n.open) || n.open[i+1].original != segment {
			n.open = append(n.open[:i+1], folder{original: segment, name: n.open[i].claimName(segment)})
		}
		name.WriteString(n.open[i+1].name + "/")
	}
	if segments[depth] != "" || size > 0 {
		name.WriteString(n.open[depth].claimName(segments[depth]))
	}
	return name.String()
}

// CountNewFolders returns the number of folders in a path that are not in the preceding one. NameEntry makes up a name
// for each, so the sum over all paths bounds its work, together with their number and length.
func CountNewFolders(previous, current string) int {
	common := 0
	for common < min(len(previous), len(current)) && previous[common] == current[common] {
		common++
	}
	return strings.Count(current[common:], "/")
}

// claimName returns a safe name that no other file or subfolder of f has.
func (f *folder) claimName(segment string) string {
	if f.taken == nil {
		f.taken = map[string]bool{}
	}
	name := CleanName(segment)
	stem, extension := splitName(name, segmentMax-numberMax)
	folded := foldName(name)
	for f.taken[folded] {
		if f.numbered == nil {
			f.numbered = map[string]int{}
		}
		series := foldName(stem + extension)
		f.numbered[series]++
		name = stem + " (" + strconv.Itoa(f.numbered[series]+1) + ")" + extension
		folded = foldName(name)
	}
	f.taken[folded] = true
	return name
}

var (
	// deviceName matches the names that Windows reserves, with any extension.
	deviceName = regexp.MustCompile(`^(?i) *(con|prn|aux|nul|com\d|lpt\d|conin\$|conout\$|clock\$) *(\.|$)`)
	// shortAlias matches names such as HOLIDA~1.JPG, which on Windows may refer to a file with a longer name.
	shortAlias = regexp.MustCompile(`^[^. ]{1,6}~\d{1,6}(\.[^.]{1,3})?$`)
)

// hasStrippedEnding reports whether extraction would remove the end of a name: Windows drops dots and spaces, and
// unzip drops VMS version numbers. It is also true for "", "." and "..".
func hasStrippedEnding(name string) bool {
	return name == "" || strings.HasSuffix(name, ".") || strings.HasSuffix(name, " ") ||
		strings.HasSuffix(strings.TrimRight(name, "0123456789"), ";")
}

// CleanName returns a single file name that is valid on all common systems. It returns most names unchanged.
//
// Source: "Naming Files, Paths, and Namespaces" in the Win32 documentation.
func CleanName(name string) string {
	name = strings.Map(replaceUnsafeRune, name)
	if strings.Contains(name, "~") && shortAlias.MatchString(name) {
		name = strings.ReplaceAll(name, "~", "_")
	}

	// Shortening can expose a device name or an ending, and repairing those adds up to two bytes.
	if repaired := repairName(name); len(repaired) <= segmentMax {
		return repaired
	}
	stem, extension := splitName(name, segmentMax-2)
	return repairName(stem + extension)
}

// repairName adds underscores to a name that has a special meaning. It examines the compatibility form, in
// which "COM¹" is "COM1" and a full-width dot is a dot.
func repairName(name string) string {
	plain := norm.NFKD.String(strings.Map(dropInvisibleRune, name))
	if deviceName.MatchString(plain) {
		name = "_" + name
	}
	if hasStrippedEnding(plain) {
		name += "_"
	}
	return name
}

func replaceUnsafeRune(r rune) rune {
	// Conversion to a Windows code page turns the look-alikes into slashes, backslashes and colons.
	const forbidden, lookAlikes = `/\:*?"<>|`, "\u2044\u2215\u2216\u2236\uff0f\uff1a\uff3c"
	if r == unicode.ReplacementChar || strings.ContainsRune(forbidden+lookAlikes, r) || unicode.IsControl(r) ||
		(!isASCII(r) && unicode.In(r, unicode.Zl, unicode.Zp, unicode.Bidi_Control, unicode.Noncharacter_Code_Point)) {
		return '_'
	}
	return r
}

func isASCII(r rune) bool { return r < utf8.RuneSelf }

// dropInvisibleRune removes characters such as the zero-width joiner, which HFS+ ignores in names.
func dropInvisibleRune(r rune) rune {
	if !isASCII(r) && unicode.Is(unicode.Cf, r) {
		return -1
	}
	return r
}

// foldName returns the same string for names that a file system may consider equal. NTFS compares names in
// upper case, and APFS after case folding and normalization.
func foldName(name string) string {
	name = strings.TrimLeft(strings.Map(dropInvisibleRune, name), " ")
	if !strings.ContainsFunc(name, func(r rune) bool { return !isASCII(r) }) {
		return strings.ToLower(name) // the same result at a fraction of the cost
	}
	return norm.NFD.String(cases.Fold().String(strings.ToUpper(norm.NFD.String(name))))
}

// splitName separates a name's extension, and shortens the stem so that both fit in bytesMax bytes.
func splitName(name string, bytesMax int) (stem, extension string) {
	extension = path.Ext(name)
	if len(extension) > extensionMax || extension == name {
		extension = ""
	}
	return strings.ToValidUTF8(name[:min(len(name), bytesMax)-len(extension)], ""), extension
}
