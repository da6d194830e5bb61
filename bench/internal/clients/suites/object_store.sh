# Integration tests inside the crate. Their bucket names are fixed. One test needs a machine in Amazon EC2.
crate "$1"
bucket object-store
bucket test-object-lock
for name in checksum copy-if-not-exists signing spawn; do bucket "test-bucket-for-$name"; done
export TEST_INTEGRATION=1 TEST_S3_SIGNATURE_ENFORCEMENT=1 AWS_BUCKET=object-store AWS_ALLOW_HTTP=true
CARGO_TARGET_DIR=$CACHE/rust CARGO_PROFILE_TEST_DEBUG=false cargo test --lib --features aws,integration aws:: -- --skip instance_metadata
