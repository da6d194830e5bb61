// The files with which the checks open PDFs.

// samplePDF has one page. Viewers rebuild its missing table of cross-references.
export const samplePDF = `%PDF-1.4
1 0 obj <</Type /Catalog /Pages 2 0 R>> endobj
2 0 obj <</Type /Pages /Kids [3 0 R] /Count 1>> endobj
3 0 obj <</Type /Page /Parent 2 0 R /MediaBox [0 0 300 200] /Contents 4 0 R
  /Resources <</Font <</F <</Type /Font /Subtype /Type1 /BaseFont /Helvetica>>>>>>>> endobj
4 0 obj <</Length 40>> stream
BT /F 24 Tf 40 100 Td (Tax return) Tj ET
endstream endobj
trailer <</Root 1 0 R /Size 5>>
%%EOF
`;

// disguisedPage only claims to be a PDF. If a browser ran it as a page, it would set its title.
export const disguisedPage = `<!doctype html><script>document.title = "ran"</script>%PDF-1.4`;
