import { createTheme } from "@mantine/core";

const compact = { defaultProps: { size: "xs" } };

export const theme = createTheme({
  primaryColor: "indigo",
  primaryShade: 8,
  defaultRadius: 6,
  respectReducedMotion: true,
  fontSizes: { xs: "0.8125rem", md: "0.875rem" },
  headings: {
    fontWeight: "600",
    sizes: { h1: { fontSize: "1.375rem" }, h2: { fontSize: "1rem" }, h3: { fontSize: "0.875rem" } },
  },
  components: {
    Button: compact,
    NativeSelect: compact,
    Checkbox: compact,
    Tabs: { defaultProps: { keepMounted: false } },
    Modal: { defaultProps: { closeButtonProps: { "aria-label": "Close" }, transitionProps: { duration: 0 } } },
  },
});
