package s3xml

import (
	"errors"
	"strconv"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/tagging"
)

// CheckTags validates the tags of an object or bucket, which may have at most maxTags.
func CheckTags(tags tagging.Set, maxTags int) error {
	if len(tags) > maxTags && maxTags == tagging.ObjectMax {
		return s3err.New("BadRequest", "Object tags cannot be greater than "+strconv.Itoa(maxTags))
	} else if len(tags) > maxTags {
		return s3err.New("BadRequest", "Bucket tag count cannot be greater than "+strconv.Itoa(maxTags))
	}
	return tags.Check()
}

// TagElement is a Tag element in an XML document.
type TagElement struct {
	Key   *string `xml:"Key"`
	Value *string `xml:"Value"`
}

// ToTagSet converts Tag elements to tags, without validating their text. Both Key and Value are required.
func ToTagSet(elements []TagElement) (tags tagging.Set, err error) {
	for _, x := range elements {
		if x.Key == nil || x.Value == nil {
			return nil, ErrInvalidConfig("A Tag needs a Key and a Value.")
		}
		tags = append(tags, tagging.Tag{Key: *x.Key, Value: *x.Value})
	}
	return tags, nil
}

// ParseTagging parses and validates a Tagging document.
func ParseTagging(b []byte, maxTags int) (tagging.Set, error) {
	var x struct {
		Set *struct {
			Tag []TagElement `xml:"Tag"`
		} `xml:"TagSet"`
	}
	if err := UnmarshalConfig(b, "Tagging", &x); err != nil {
		return nil, err
	}
	if x.Set == nil {
		return nil, ErrMalformed(errors.New("no TagSet"))
	}
	tags, err := ToTagSet(x.Set.Tag)
	if err != nil {
		return nil, err
	}
	return tags, CheckTags(tags, maxTags)
}

// WriteTagging appends the content of a Tagging document.
func (w *Writer) WriteTagging(tags tagging.Set) {
	w.Open("TagSet")
	for _, t := range tags {
		w.WriteTag(t)
	}
	w.Close("TagSet")
}

// WriteTag appends a Tag element.
func (w *Writer) WriteTag(t tagging.Tag) {
	w.Open("Tag")
	w.WriteText("Key", t.Key)
	w.WriteText("Value", t.Value)
	w.Close("Tag")
}

// TaggingBodyMax limits the size in bytes of a request body that contains tags.
const TaggingBodyMax = 128 << 10
