import "@mantine/core/styles.css";
import "./shell/theme.css";
import "./ui/ui.css";
import { MantineProvider } from "@mantine/core";
import { QueryClientProvider } from "@tanstack/react-query";
import { RouterProvider } from "@tanstack/react-router";
import { setNonce } from "get-nonce";
import { createRoot } from "react-dom/client";
import { queryClient } from "./api/queries";
import { forget, pageFact } from "./api/session";
import { router } from "./router";
import { theme } from "./shell/theme";
import { guardDoubleClicks } from "./ui/doubleClick";

const nonce = pageFact("style_nonce");
setNonce(nonce);

// After a logout, Back would otherwise restore the page with its data.
addEventListener("pageshow", ({ persisted }) => {
  if (persisted) forget();
});

guardDoubleClicks();

createRoot(document.getElementById("root") ?? document.body).render(
  <MantineProvider theme={theme} defaultColorScheme="auto" getStyleNonce={() => nonce}>
    <QueryClientProvider client={queryClient}>
      <RouterProvider router={router} />
    </QueryClientProvider>
  </MantineProvider>,
);
