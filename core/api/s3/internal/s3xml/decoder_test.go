package s3xml

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// TestXMLLimits checks that documents at each XML limit are accepted, and documents beyond it are rejected.
func TestXMLLimits(t *testing.T) {
	for more := range 2 {
		attributes := ""
		for i := range xmlAttributesMax + more {
			attributes += fmt.Sprintf(` a%d=""`, i)
		}
		depth := xmlDepthMax - 1 + more
		for name, inner := range map[string]string{
			"depth":      strings.Repeat("<a>", depth) + strings.Repeat("</a>", depth),
			"attributes": "<a" + attributes + "/>",
			"text":       strings.Repeat("a", xmlTokenSizeMax-1+more),
		} {
			err := Unmarshal([]byte("<Root>"+inner+"</Root>"), "Root", &struct{}{})
			if (more == 0 && err != nil) || (more > 0 && !errors.Is(err, errXMLLimits)) {
				t.Errorf("%s, %d beyond the bound: %v", name, more, err)
			}
		}
	}
}

func TestByteOrderMark(t *testing.T) {
	for text, valid := range map[string]bool{
		"\uFEFF<Root/>":                    true,
		"\uFEFF" + Declaration + "<Root/>": true,
		"\uFEFF\uFEFF<Root/>":              false,
		"<Root/>\uFEFF":                    false,
	} {
		if err := Unmarshal([]byte(text), "Root", &struct{}{}); (err == nil) != valid {
			t.Errorf("%q: %v", text, err)
		}
	}
}
