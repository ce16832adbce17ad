import { defineConfig } from "vite";

export default defineConfig({
  base: "/v2/static/",
  logLevel: "error",
  build: {
    assetsDir: "",
    license: { fileName: "THIRD-PARTY-LICENSES.md" },
    reportCompressedSize: false,
    // Only a test helper of @rjsf/core imports it, and tree shaking removes that.
    rolldownOptions: { external: ["@rjsf/validator-ajv8"] },
  },
});
