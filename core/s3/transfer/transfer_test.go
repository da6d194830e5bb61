package transfer_test

import (
	"errors"
	"slices"
	"testing"

	"granary/core/s3/client"
	"granary/core/s3/transfer"
)

func TestUploadReusesStoredParts(t *testing.T) {
	source := []client.Part{{PartNumber: 1, ETag: "01", Size: 5}, {PartNumber: 2, ETag: "02", Size: 3}}
	for _, c := range []struct {
		name     string
		stored   map[int]client.Part
		wantSent []int
		wantErr  error
	}{
		{name: "new upload", wantSent: []int{1, 2}, wantErr: nil},
		{name: "first part stored", stored: map[int]client.Part{1: source[0]}, wantSent: []int{2}, wantErr: nil},
		{
			name:     "different size",
			stored:   map[int]client.Part{1: {PartNumber: 1, ETag: "ff", Size: 4}},
			wantSent: []int{1, 2},
			wantErr:  nil,
		},
		{
			name:     "different content",
			stored:   map[int]client.Part{1: {PartNumber: 1, ETag: "ff", Size: 5}},
			wantSent: []int{2},
			wantErr:  transfer.ErrStaleParts,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			up := transfer.Upload{Stored: c.stored}
			var sent []int
			for _, p := range source {
				if err := up.AddPart(p.PartNumber, p.Size, func() (client.Part, error) {
					sent = append(sent, p.PartNumber)
					return p, nil
				}); err != nil {
					t.Fatal(err)
				}
			}
			if !slices.Equal(sent, c.wantSent) {
				t.Errorf("sent parts %v, want %v", sent, c.wantSent)
			}
			err := up.VerifyResumedParts(func() (string, error) { return client.MultipartETag(source), nil })
			if !errors.Is(err, c.wantErr) {
				t.Errorf("Verify = %v, want %v", err, c.wantErr)
			}
		})
	}
}
