package auth

import (
	"strings"
	"time"
	"unicode"
)

// FormField is a field of a POST form, other than the file.
type FormField struct{ Name, Value string }

// Form holds the fields of a POST form in the order received. Names are case-insensitive.
type Form []FormField

// Get returns the first value of a field and the number of its occurrences.
func (f Form) Get(name string) (value string, n int) {
	for _, field := range f {
		if strings.EqualFold(field.Name, name) {
			if n == 0 {
				value = field.Value
			}
			n++
		}
	}
	return value, n
}

// VerifiedPost identifies the signer of a POST form, and holds the policy that the uploaded file must still
// satisfy.
type VerifiedPost struct {
	Verified
	Policy PostPolicy
}

// VerifyPost verifies the signature of a form's policy, the form's lifetime, and the policy's conditions on the
// form. bucket is the target bucket, and key is the object key with ${filename} substituted.
//
// A form without a signature is Anonymous, regardless of its policy. The caller must check the file size with
// [PostPolicy.CheckSize] once it is known.
//
// Errors: as Verify, and ErrMalformedPolicy, ErrPolicyViolated, ErrExpired, ErrNotYetValid.
// Source: "Browser-Based Uploads Using POST" in the S3 API reference.
func (v *Verifier) VerifyPost(
	f Form, bucket, key string, now time.Time, lookup SecretLookup,
) (VerifiedPost, error) {
	if err := checkFormFields(f); err != nil {
		return VerifiedPost{}, err
	}
	verify := v.verifyForm
	if _, n := f.Get("x-amz-signature"); n == 0 {
		if _, v2 := f.Get("AWSAccessKeyId"); v2 == 0 {
			return VerifiedPost{Policy: PostPolicy{SizeMax: -1}}, nil
		}
		verify = v.verifyFormV2
	}

	signer, document, err := verify(f, lookup)
	if err != nil {
		return VerifiedPost{}, err
	}

	policy, err := ParsePostPolicy(document)
	if err != nil {
		return VerifiedPost{}, err
	}
	if err := checkFormLifetime(&signer, policy.Expiration, now); err != nil {
		return VerifiedPost{}, err
	}
	if err := policy.Check(f, bucket, key, now); err != nil {
		return VerifiedPost{}, err
	}
	return VerifiedPost{signer, policy}, nil
}

// checkFormLifetime limits a form to ExpiresMax, like a presigned URL, whatever the expiration of its policy is.
func checkFormLifetime(form *Verified, expiration, now time.Time) error {
	if form.V2 { // it has no signing time
		if expiration.After(now.Add(ExpiresMax)) {
			return policyError("expiration", "a form may be valid for at most 7 days")
		}
		return nil
	}

	// A date in the future would extend the lifetime.
	if form.At.Sub(now) > SkewMax {
		return verifyError(ErrNotYetValid, "x-amz-date="+form.At.Format(amzLayout), "")
	}
	if end := form.At.Add(ExpiresMax); now.After(end) {
		return verifyError(ErrExpired, "form", "expired at "+end.Format(time.RFC3339)+", 7 days after it was signed")
	}
	return nil
}

// verifyForm verifies the SigV4 signature of a form and returns the signed policy, in base64.
func (v *Verifier) verifyForm(f Form, lookup SecretLookup) (Verified, string, error) {
	c, document, err := v.parseForm(f)
	if err != nil {
		return Verified{}, "", err
	}
	secret, _, err := findSigningSecret(&c, []byte(document), lookup)
	if err != nil {
		return Verified{}, "", err
	}
	if secret == "" {
		e := verifyError(ErrSignature, "x-amz-signature", "sign the policy field exactly as it is sent")
		e.Mechanism, e.StringToSign = ByForm, document
		return Verified{}, "", e
	}
	return c.verified(secret, c.signature[:]), document, nil
}

// checkFormFields rejects duplicate fields. It also rejects non-ASCII field names, for which
// case-insensitive comparison is ambiguous.
func checkFormFields(f Form) error {
	for i, field := range f {
		if strings.ContainsFunc(field.Name, func(r rune) bool { return r > unicode.MaxASCII }) {
			return verifyError(ErrMalformedPolicy, field.Name, "field names must be ASCII")
		}
		for _, before := range f[:i] {
			if strings.EqualFold(before.Name, field.Name) {
				return verifyError(ErrMalformedPolicy, field.Name, "the field must not be repeated")
			}
		}
	}
	return nil
}

// parseForm parses a form's credentials and returns them with the policy in base64.
func (v *Verifier) parseForm(f Form) (authClaim, string, error) {
	c := authClaim{mechanism: ByForm}
	c.token, _ = f.Get(sessionTokenName)
	names := [...]string{"policy", "x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"}
	var values [len(names)]string
	for i, name := range names {
		value, n := f.Get(name)
		if n == 0 {
			return c, "", verifyError(ErrMalformedPolicy, name, "the field is missing")
		}
		values[i] = value
	}

	if len(values[0]) > PolicyMax {
		return c, "", verifyError(ErrMalformedPolicy, "policy", "at most 20 KiB")
	}
	if values[1] != algorithmV4 {
		return c, "", checkScheme(values[1])
	}
	if err := c.setCredential(values[2]); err != nil {
		return c, "", err
	}
	if err := v.checkScope(&c); err != nil {
		return c, "", err
	}

	if err := c.setAmzDate(values[3]); err != nil {
		return c, "", err
	}
	if c.scope.day != c.amzDate[:len(dayLayout)] {
		return c, "", c.malformedError("x-amz-credential", "the credential's date differs from x-amz-date")
	}
	return c, values[0], c.setSignature(values[4])
}
