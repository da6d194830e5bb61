package weakpassword

import "testing"

func TestCheck(t *testing.T) {
	for _, weak := range []string{"", "1234567890", "1q2w3e4r5t", "Basketball", "Password2026!", "monkey12345",
		"aaaaaaaaaaaaaaaaa", "xq7xq7xq7xq7", "sunshinesunshine", "mlkjihgfedcb", "tzuiopasdfg", "Granary123",
		"wilhelmina.k", "Wilhelmina.K1!", "wilhelmina.kwilhelmina.k"} {
		if Check(weak, "wilhelmina.k") == nil {
			t.Errorf("%q is accepted", weak)
		}
	}
	for _, strong := range []string{"walnut tree", "password of wilhelmina.k", "monkey839201746", "8392017465",
		"Tr4x-9qLm2", "\u68ee\u306e\u4e2d\u306e\u5c0f\u3055\u306a\u8d64\u3044\u5bb6"} {
		if err := Check(strong, "wilhelmina.k"); err != nil {
			t.Errorf("%q: %v", strong, err)
		}
	}
}
