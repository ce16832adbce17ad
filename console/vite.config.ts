import { defineConfig } from "vite";

export default defineConfig({
  base: "/v2/static/",
  logLevel: "error",
  build: {
    assetsDir: "",
    license: { fileName: "THIRD-PARTY-LICENSES.md" },
    reportCompressedSize: false,
  },
});
