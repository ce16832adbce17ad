import "./shell.css";
import { Burger, Button, useComputedColorScheme, useMantineColorScheme } from "@mantine/core";
import { Outlet, useLocation } from "@tanstack/react-router";
import { LogOut, Moon, Sun } from "lucide-react";
import { useLayoutEffect, useState } from "react";
import { useSession } from "../api/session";
import { SharedPauses } from "../pauses/PauseNotices";
import { Link } from "../ui/links";
import { Connection } from "./Connection";
import { KnownScope } from "./KnownScope";
import { Navigation } from "./Navigation";

export function Shell() {
  const user = useSession()?.user;
  const [menu, setMenu] = useState(false);
  const { pathname } = useLocation();
  useLayoutEffect(() => {
    setMenu(false);
    scrollTo(0, 0);
  }, [pathname]);
  return (
    <div className="shell">
      <header className="sidebar" data-menu={menu}>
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
          <form className="account" method="post" action="/logout">
            {user}
            <Button type="submit" variant="default" leftSection={<LogOut size={14} />}>
              Log out
            </Button>
          </form>
        )}
        <ThemeSwitch />
      </header>
      <main id="main">
        <Connection />
        <SharedPauses />
        <KnownScope>
          <Outlet />
        </KnownScope>
      </main>
    </div>
  );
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
