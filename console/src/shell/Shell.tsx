import "./shell.css";
import { Burger, Button, useComputedColorScheme, useMantineColorScheme } from "@mantine/core";
import { Outlet, useLocation } from "@tanstack/react-router";
import { LogOut, Moon, Sun } from "lucide-react";
import { useEffect, useLayoutEffect, useRef, useState } from "react";
import { useSession } from "../api/session";
import { SharedPauses } from "../pauses/PauseNotices";
import { DialogHost } from "../ui/DialogHost";
import { Link } from "../ui/links";
import { Connection } from "./Connection";
import { KnownScope } from "./KnownScope";
import { Navigation } from "./Navigation";

export function Shell() {
  const user = useSession()?.user;
  const [menu, setMenu] = useState(false);
  const { pathname } = useLocation();
  const main = useRef<HTMLElement>(null);
  const previous = useRef(pathname);
  useLayoutEffect(() => {
    scrollTo(0, 0);
  }, [pathname]);
  useEffect(() => {
    // The link or dialog that led here may be gone. Choosing a project or domain keeps the focus.
    const inMenu = document.activeElement?.closest(".sidebar") && document.activeElement.checkVisibility();
    if (previous.current !== pathname && !inMenu) main.current?.focus({ preventScroll: true });
    previous.current = pathname;
  }, [pathname]);
  return (
    <div className="shell">
      <header
        className="sidebar"
        data-menu={menu}
        onClick={({ target }) => target instanceof Element && target.closest("a") && setMenu(false)}
      >
        <a className="skip" href="#main">
          Skip to the content
        </a>
        <Link href="/" className="brand">
          <img src="/favicon.ico" alt="" width={28} height={28} />
          Wingbeat
        </Link>
        <Burger
          className="menu"
          size="sm"
          aria-label="Menu"
          aria-expanded={menu}
          opened={menu}
          onClick={() => setMenu(!menu)}
        />
        <Navigation />
        {user && (
          <form className="account" method="post" action="/logout" onSubmit={markLoggedOut}>
            {user}
            <Button type="submit" variant="default" leftSection={<LogOut size={14} />}>
              Log out
            </Button>
          </form>
        )}
        <ThemeSwitch />
      </header>
      <main id="main" ref={main} tabIndex={-1}>
        <Connection />
        <DialogHost>
          <SharedPauses />
          <KnownScope>
            <Outlet />
          </KnownScope>
        </DialogHost>
      </main>
    </div>
  );
}

/** If the server is down now, this cookie ends the session when the browser next reaches it. */
function markLoggedOut() {
  document.cookie = "__Host-wingbeat-logout=1; Max-Age=34560000; Path=/; Secure; SameSite=Lax";
}

function ThemeSwitch() {
  const { toggleColorScheme } = useMantineColorScheme();
  const dark = useComputedColorScheme() === "dark";
  return (
    <Button variant="default" onClick={toggleColorScheme} leftSection={dark ? <Sun size={14} /> : <Moon size={14} />}>
      {dark ? "Light theme" : "Dark theme"}
    </Button>
  );
}
